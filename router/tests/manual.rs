//! The manual agrees with the code: its Rust examples stand here again and compile, and the tables of HTTP.md are compared
//! with the API's description and with the limits.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use wardlock_protocol::{Millis, limits};
use wardlock_router::api::{BODY_BYTES, Code, openapi};

const DATA: &str = include_str!("../DATA.md");
const GUIDE: &str = include_str!("../GUIDE.md");
const HTTP: &str = include_str!("../HTTP.md");

/// Each example to the letter, so that the indentation is the manual's.
#[rustfmt::skip]
#[allow(dead_code, unused_variables, reason = "they are only compiled")]
mod examples {
use wardlock_client::{Client, Kind, Session};

use std::error::Error;

async fn data(client: Client, session: Session) -> Result<(), Box<dyn Error>> {
let limit = client.config("payments/limit");
if let Some(entry) = limit.get().await? {
    limit.expecting(entry.version).put("text/plain", b"200").await?;
}

for entry in client.snapshot("payments/").await?.values {
    println!("{} has version {}", entry.path, entry.version);
}

let registration = session.register("web", "web-7").address("10.0.0.7").port(8080).tag("eu").open().await?;
let mut web = client.service("web").tag("eu").watch().await?;
let healthy = web.next().await?;
registration.deregister().await?;

let mut watch = client.watch().prefix(Kind::Config, "payments/").open().await?;
let change = watch.next().await?;
Ok(())
}
}

#[test]
fn every_rust_example_of_the_manual_compiles() {
    let compiled = include_str!("manual.rs");
    for page in [GUIDE, DATA] {
        for block in page.split("```rust\n").skip(1) {
            let example = block.split("```").next().unwrap_or_default();
            assert!(compiled.contains(example), "it must stand in this file to the letter:\n{example}");
        }
    }
}

#[test]
fn the_tables_of_calls_have_every_call_and_field_of_the_api() {
    let document = described();
    let mut described = BTreeMap::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let call = format!("{} {}", method.to_uppercase(), path.trim_start_matches("/api/v1"));
            described.insert(call, fields(&document, operation));
        }
    }
    let is_call = |cell: &str| ["`GET /", "`POST /", "`PUT /", "`DELETE /"].iter().any(|start| cell.starts_with(start));
    let calls = rows(HTTP).filter(|row| is_call(row[0]));
    let manual: BTreeMap<String, BTreeSet<String>> = calls
        .map(|row| (row[0].replace('`', ""), row[1].split('`').skip(1).step_by(2).map(str::to_owned).collect()))
        .collect();
    assert_eq!(manual.keys().collect::<Vec<_>>(), described.keys().collect::<Vec<_>>());
    for (call, fields) in &described {
        assert_eq!(&manual[call], fields, "{call}");
    }
}

#[test]
fn the_table_of_errors_is_that_of_the_code() {
    let row = |code: &Code| {
        let (status, retry) = (code.status().as_u16(), code.retry().advice());
        let documented = match (status, code.name()) {
            (503, _) | (_, "over-quota") => "later",
            (504, _) => "same key",
            _ => "no",
        };
        assert_eq!(retry, documented, "the text above the table is wrong for {}", code.name());
        format!("| `{}` | {status} | {} |", code.name(), code.meaning())
    };
    let expected = Code::ALL.iter().map(row).collect::<Vec<_>>().join("\n");
    assert!(section("Errors").ends_with(&format!("---|\n{expected}\n")), "the table must be:\n{expected}");
}

#[test]
fn the_table_of_limits_is_that_of_the_code() {
    let per_shard = |number| format!("{} per shard", count(number));
    let both = |first: String, second: String| format!("{first}; {second}");
    let limits = [
        ("name of a lock, an election, a path or a service", bytes(limits::NAME_BYTES)),
        ("bytes in the name of a job", count(wardlock_protocol::JOB_NAME_BYTES)),
        ("client id, candidate id, instance id, tag, reason, media type", bytes(limits::LABEL_BYTES)),
        ("`metadata`", format!("{} entries, {} in all", limits::METADATA_ENTRIES, bytes(limits::METADATA_BYTES))),
        ("`ttl`", format!("{} to {}", time(limits::SESSION_TTL_MIN), time(limits::SESSION_TTL_MAX))),
        (
            "`timeout` of a lock; `wait`, `lockDelay`",
            format!("{} to {max}; {max}", time(limits::LEASE_MIN), max = time(limits::LEASE_MAX)),
        ),
        ("holders of a lock; waiters", both(count(limits::HOLDERS), count(limits::WAITERS))),
        ("locks in one call; fencing tokens in one check", both(count(limits::SET), count(limits::FENCE_CHECKS))),
        ("parts of a name in a hierarchy, after the tag", count(limits::TREE_DEPTH)),
        ("locks, waits and instances of one session", per_shard(limits::GRANTS_PER_SESSION)),
        ("sessions", per_shard(limits::SESSIONS)),
        ("configuration value", bytes(limits::CONFIG_VALUE_BYTES)),
        (
            "configuration paths; their current values",
            format!("{}; {} per shard", per_shard(limits::CONFIGS), bytes(limits::CONFIG_BYTES)),
        ),
        (
            "earlier versions of a path; of all paths",
            format!("{}; {} per shard", limits::CONFIG_OLD, bytes(limits::CONFIG_OLD_BYTES)),
        ),
        (
            "a transaction",
            format!(
                "{} comparisons and operations, {} with all that it reads",
                limits::TXN_STEPS,
                bytes(limits::TXN_BYTES)
            ),
        ),
        ("instances of services; tags of an instance", both(per_shard(limits::INSTANCES), count(limits::TAGS))),
        (
            "names and prefixes of a watch or a webhook",
            format!("{}, where a prefix counts once for each of its kinds", count(limits::PATTERNS)),
        ),
        ("stored events of locks; of everything else", both(per_shard(limits::LOCK_EVENTS), per_shard(limits::EVENTS))),
        ("webhooks; dead letters of a webhook", both(per_shard(limits::HOOKS), count(limits::DEAD_LETTERS))),
        (
            "`url` of a webhook; `secret`",
            format!(
                "{}; {} to {}",
                bytes(limits::HOOK_URL_BYTES),
                limits::HOOK_SECRET_BYTES_MIN,
                bytes(limits::HOOK_SECRET_BYTES)
            ),
        ),
        ("the body that creates a webhook", bytes(2 * limits::PATTERNS * limits::NAME_BYTES)),
        ("any other request body", bytes(BODY_BYTES)),
    ];
    let manual: Vec<(&str, String)> = rows(section("Limits")).skip(2).map(|row| (row[0], row[1].to_owned())).collect();
    assert_eq!(manual, limits);
}

fn described() -> Value {
    serde_json::from_slice(openapi::document()).expect("the API's description is JSON")
}

/// The fields of a call's body and query, with a `?` behind those that may be left out. The manual describes the parameters of
/// lists and of stale reads once for all calls.
fn fields(document: &Value, operation: &Value) -> BTreeSet<String> {
    let name = |name: &str, required| if required { name.to_owned() } else { format!("{name}?") };
    let schema = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str();
    let schema = &document["components"]["schemas"][schema.and_then(|path| path.rsplit('/').next()).unwrap_or("none")];
    let required: BTreeSet<&str> =
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let properties = schema["properties"].as_object().into_iter().flatten();
    let body = properties.map(|(field, _)| name(field, required.contains(field.as_str())));
    let parameters = operation["parameters"].as_array().into_iter().flatten();
    let query = parameters.filter(|parameter| parameter["in"] == "query").filter_map(|parameter| {
        let field = parameter["name"].as_str()?;
        let is_common = ["after", "limit", "consistency", "maxAge"].contains(&field);
        (!is_common).then(|| name(field, parameter["required"] == true))
    });
    body.chain(query).collect()
}

/// The text under a heading of HTTP.md.
fn section(heading: &str) -> &'static str {
    let (_, text) = HTTP.split_once(&format!("\n## {heading}\n")).expect("the heading");
    text.split("\n## ").next().unwrap_or_default()
}

/// The cells of each row of the tables in a text.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    let tables = text.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    tables.map(|row| row.split('|').map(str::trim).collect::<Vec<_>>())
}

fn count(number: usize) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", number / 1_000, number % 1_000),
    }
}

fn bytes(number: usize) -> String {
    match number {
        _ if number.is_multiple_of(1 << 20) => format!("{} MiB", number >> 20),
        _ if number.is_multiple_of(1 << 10) => format!("{} KiB", number >> 10),
        _ => format!("{number} bytes"),
    }
}

fn time(length: Millis) -> String {
    const HOUR: u64 = 3_600_000;
    match length.0 {
        ms if ms > 24 * HOUR => format!("{} days", ms / (24 * HOUR)),
        ms if ms >= HOUR => format!("{} hours", ms / HOUR),
        ms => format!("{} s", ms as f64 / 1_000.0),
    }
}
