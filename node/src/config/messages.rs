//! Describes mistakes in a configuration file in the terms of TOML, where the parsers use those of Rust.

use std::time::Duration;

use figment::error::{Actual, Kind};

use super::duration;

/// Describes a mistake in the file on one line that starts with the field, like all other errors.
pub(super) fn describe(error: &figment::Error) -> String {
    match (&error.kind, error.path.join(".")) {
        (Kind::UnknownField(field, _), _) => format!("{field}: unknown setting (see `wardlock node --help`)"),
        (kind, field) if field.is_empty() => describe_syntax(&kind.to_string()),
        (Kind::InvalidValue(Actual::Signed(number), _), field) if *number < 0 => format!("{field}: cannot be negative"),
        (Kind::InvalidValue(number @ (Actual::Signed(_) | Actual::Unsigned(_)), _), field) => {
            format!("{field}: {} is too large", value(number))
        }
        (Kind::InvalidType(found, expected) | Kind::InvalidValue(found, expected), field) => {
            format!("{field}: expected {}, not {}", plain_type(expected), value(found))
        }
        (Kind::UnknownVariant(found, known), field) => {
            format!("{field}: expected one of {}, not {found:?}", known.join(", "))
        }
        (Kind::Message(why), field) if why.contains("socket address") => {
            format!("{field}: expected {}; a host name is not allowed here", plain_type("socket address"))
        }
        (kind, field) => format!("{field}: {kind}"),
    }
}

/// Translates serde's name of the type that it expected.
pub fn plain_type(expected: &str) -> &str {
    match expected {
        "u8" | "u16" | "u32" | "u64" | "usize" => "a whole number without quotes",
        "a boolean" => "true or false without quotes",
        "a string" => "a string in quotes",
        "path string" => "a path in quotes",
        "socket address" => r#"an IP address and a port, such as "0.0.0.0:7400""#,
        "a sequence" => r#"a list, such as ["a", "b"]"#,
        "enum ConsoleMode" => r#""on", "read-only" or "off""#,
        table if table == "a map" || table.starts_with("struct ") => "a table",
        plain => plain,
    }
}

fn value(found: &Actual) -> String {
    match found {
        Actual::Bool(value) => value.to_string(),
        Actual::Signed(number) => number.to_string(),
        Actual::Unsigned(number) => number.to_string(),
        Actual::Float(number) => format!("{number:?}"),
        Actual::Str(text) => format!("{text:?}"),
        Actual::Seq => "a list".to_owned(),
        Actual::Map => "a table".to_owned(),
        other => other.to_string(),
    }
}

/// Shortens a report of the TOML parser, which draws the wrong line behind a gutter: `1 | key = 10m`.
fn describe_syntax(report: &str) -> String {
    let quoted = report.lines().nth(2).and_then(|line| line.split_once(" | ")).map(|(_, line)| line.trim());
    let (Some(position), Some(quoted)) = (report.lines().next(), quoted) else { return report.trim().to_owned() };
    let value = quoted.split_once('=').and_then(|(_, rest)| rest.split('#').next()).unwrap_or_default().trim();
    let is_bare = !value.is_empty() && !value.starts_with(['"', '\'', '[', '{']);
    let why = if value.ends_with(char::is_alphabetic) && duration::parse(value, Duration::ZERO).is_ok() {
        format!("a duration with a unit needs quotes: \"{value}\"")
    } else if is_bare && !report.contains("duplicate key") && value.contains(['/', ':']) {
        format!("a string needs quotes: \"{value}\"")
    } else {
        report.lines().skip(4).collect::<Vec<_>>().join(", ")
    };
    format!("{position}, in `{quoted}`: {why}")
}
