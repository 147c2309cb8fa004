//! Groups the commands in `wardlock --help` by who uses them.
//!
//! clap has only one heading for subcommands, so a template replaces its list. The commands themselves are unchanged,
//! and with them the man pages and the completions.

use clap::Command;

use crate::common::wrap;

const GROUPS: [(&str, &[&str]); 5] = [
    ("Try it", &["dev"]),
    (
        "Use it from applications and scripts",
        &["lock", "elect", "job", "session", "config", "txn", "service", "watch", "webhook", "redis"],
    ),
    ("Deploy a cluster", &["init", "certs", "node", "router", "kubernetes"]),
    ("Operate a cluster", &["doctor", "console", "cluster", "backup", "access", "audit", "support-bundle"]),
    ("Get help", &["help", "man", "completions"]),
];

/// clap adds its `help` command only when it parses.
const ABOUT_HELP: &str = "Print this message, or the help of a command";
/// The width of the column of names, with the gap after it.
const NAME_COLUMNS: usize = 16;

/// Gives the root command its grouped help.
pub(super) fn grouped(root: Command) -> Command {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let about_columns = wrap::columns().saturating_sub(2 + NAME_COLUMNS);
    let line_break = format!("\n  {:NAME_COLUMNS$}", "");
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for name in names {
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or_else(|| ABOUT_HELP.to_owned(), ToString::to_string);
            let about = wrap::fill(&about, about_columns, 0).replace('\n', &line_break);
            template += &format!("  {literal}{name:NAME_COLUMNS$}{literal:#}{about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let mut root = Cli::command();
        root.build();
        let mut commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
