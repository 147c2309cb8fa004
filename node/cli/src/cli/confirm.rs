//! Asks the user before a command does something that is hard to undo.

use std::io;

use crate::common::{failure::Failure, output};

/// Asks on stderr, and fails unless the answer on stdin is yes. Call it only if stdin is a terminal.
pub(super) fn ask(question: &str) -> Result<(), Failure> {
    output::complain(&format!("{question} [y/N] "));
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Failure::error)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::error("nothing was changed")),
    }
}
