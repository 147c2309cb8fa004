//! Wraps prose for stdout. Text in backticks is meant for pasting, so it stays on one line, however long it is.

/// The width of the output if stdout is no terminal, as for `--help`.
const DEFAULT_COLUMNS: usize = 100;

/// The width of stdout.
pub(crate) fn columns() -> usize {
    match rustix::termios::tcgetwinsize(std::io::stdout()) {
        // A terminal whose size was never set reports 0.
        Ok(size) if size.ws_col > 0 => size.ws_col.into(),
        _ => DEFAULT_COLUMNS,
    }
}

/// Breaks each line at spaces so that it fits into `columns`, and indents its continuations by `indent`.
pub(crate) fn fill(text: &str, columns: usize, indent: usize) -> String {
    let mut filled = String::new();
    for line in text.split_inclusive('\n') {
        let mut rest = line.trim_start_matches(' ');
        let mut column = line.len() - rest.len();
        filled += &line[..column];
        let mut is_first = true;
        while !rest.is_empty() {
            let piece;
            (piece, rest) = rest.split_at(unbreakable_bytes(rest));
            if !is_first && column + piece.trim_end().chars().count() > columns {
                filled.truncate(filled.trim_end_matches(' ').len());
                filled += &format!("\n{:indent$}", "");
                column = indent;
            }
            filled += piece;
            column += piece.chars().count();
            is_first = false;
        }
    }
    filled
}

/// The length of the first word or quoted command, with the space after it. A backtick inside a word, as in the name
/// of a lock, neither opens nor closes a command.
fn unbreakable_bytes(text: &str) -> usize {
    let is_command = text.trim_start_matches('(').starts_with('`');
    let mut length = 0;
    for word in text.split_inclusive(' ') {
        length += word.len();
        if !is_command || word.trim_end_matches([' ', ')', '.', ',', ';', ':']).ends_with('`') {
            break;
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_filled_to_the_last_column_and_keep_their_indentation() {
        assert_eq!(fill("✗ größe 12 next\n\n  why: a b c\n", 10, 4), "✗ größe 12\n    next\n\n  why: a b\n    c\n");
        assert_eq!(fill("  overlong word", 0, 1), "  overlong\n word");
    }

    #[test]
    fn a_command_is_never_broken() {
        for command in ["`wardlock cluster remove 3`", "(`wardlock lock ls`),", "`wardlock lock break 'a`b  c' -n`;"] {
            assert_eq!(
                fill(&format!("run {command} and then wait"), 10, 2),
                format!("run\n  {command}\n  and then\n  wait")
            );
        }
    }
}
