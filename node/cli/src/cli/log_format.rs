//! Finds a server's log format before its command line and its file are checked, so that errors in them have it, too.

use std::{env, ffi::OsString, path::Path};

use serde::Deserialize;
use wardlock_node::config::LogFormat;

#[derive(Deserialize)]
struct Line {
    log_format: LogFormat,
}

/// The format that this process is asked for, if it is a node, a router, or a job of the Helm chart.
pub(super) fn requested(words: &[OsString]) -> Option<LogFormat> {
    let args: Vec<String> = words.iter().skip(1).map(|arg| arg.to_string_lossy().into_owned()).collect();
    let command =
        args.first().filter(|command| matches!(command.as_str(), "node" | "router" | "kubernetes" | "backup"))?;
    let words = || args.iter().flat_map(|arg| arg.splitn(if arg.starts_with("--") { 2 } else { 1 }, '='));
    let given = |flag: &str, variable: &str| {
        words().skip_while(|word| *word != flag).nth(1).map(str::to_owned).or_else(|| env::var(variable).ok())
    };
    if let Some(format) = given("--log-format", "WARDLOCK_LOG_FORMAT") {
        return format.try_into().ok();
    }
    // A pipe can be read only once.
    let file = given("--config", "WARDLOCK_CONFIG").filter(|file| command == "node" && Path::new(file).is_file())?;
    let text = std::fs::read(file).ok()?;
    // Each line is parsed by itself, because another one may have a syntax error.
    String::from_utf8_lossy(&text)
        .lines()
        .find_map(|line| toml::from_str::<Line>(line).ok())
        .map(|line| line.log_format)
}
