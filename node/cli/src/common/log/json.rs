//! Formats log records as JSON.
//!
//! The formatter of `tracing_subscriber` would not do: startup errors and panics need the same records without a
//! subscriber, and characters that control a terminal must be escaped even where JSON allows them.

use std::{fmt, time::SystemTime};

use serde::Serialize;
use serde_json::{Map, Value};
use tracing::{
    Event, Level, Subscriber,
    field::{Field, Visit},
};
use tracing_subscriber::{Layer, layer::Context};

use crate::common::{stderr, terminal::is_hidden};

/// Writes each event to stderr.
pub(super) struct JsonLayer;

impl<S: Subscriber> Layer<S> for JsonLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut record = Record::new(*event.metadata().level(), event.metadata().target(), "");
        event.record(&mut record);
        stderr::write(record.line());
    }
}

/// The line of a record that is not an event.
pub(super) fn line(level: Level, target: &str, message: &str) -> String {
    Record::new(level, target, message).line()
}

#[derive(Serialize)]
struct Record<'a> {
    timestamp: String,
    level: &'static str,
    target: &'a str,
    message: Value,
    /// Nested, because an event's own field may be called `target` or `level`.
    #[serde(skip_serializing_if = "Map::is_empty")]
    fields: Map<String, Value>,
}

impl<'a> Record<'a> {
    fn new(level: Level, target: &'a str, message: &str) -> Record<'a> {
        let timestamp = humantime::format_rfc3339_micros(SystemTime::now().max(SystemTime::UNIX_EPOCH)).to_string();
        Record { timestamp, level: level.as_str(), target, message: message.into(), fields: Map::new() }
    }

    fn set(&mut self, field: &Field, value: Value) {
        match field.name() {
            "message" => self.message = value,
            name => drop(self.fields.insert(name.to_owned(), value)),
        }
    }

    fn line(&self) -> String {
        let mut line = String::new();
        for c in serde_json::to_string(self).unwrap_or_default().chars() {
            match is_hidden(c) {
                true => line.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}"))),
                false => line.push(c),
            }
        }
        line + "\n"
    }
}

impl Visit for Record<'_> {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.set(field, format!("{value:?}").into());
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.set(field, value.into());
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value.into());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value.into());
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value.into());
    }
}
