//! Turns the text of a script into JSON.

use std::{collections::HashMap, time::Duration};

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

use crate::{
    api,
    outcome::{Condition, Expectation, lookup},
    script::Step,
};

/// The length of `$large`. It needs the longest form of a WebSocket frame, and an event leaves such a value out.
const LARGE_BYTES: usize = 200_000;

/// Returns `$large`, and `$base64` with valid JSON that is beyond the limits of common parsers.
pub(super) fn predefined() -> HashMap<String, Value> {
    // These are `[[[`, `]]]` and `999` in base64.
    let (open, close, digits) = ("W1tb", "XV1d", "OTk5");
    let nested = |depth: usize| open.repeat(depth / 3) + &close.repeat(depth / 3);
    let base64 = json!({"nested": nested(7_500), "deeplyNested": nested(120_000), "longNumber": digits.repeat(4_000)});
    HashMap::from([("large".to_owned(), "x".repeat(LARGE_BYTES).into()), ("base64".to_owned(), base64)])
}

/// The meaning of a scenario's `~`, `$NAME` and durations.
pub(super) struct Values {
    /// Begins all names of the scenario, which makes them unique in a shared cluster.
    pub(super) prefix: String,
    /// The factor for all durations.
    pub(super) slowdown: u32,
    /// The results of the steps that have a name.
    pub(super) results: HashMap<String, Value>,
}

impl Values {
    /// Returns a step's fields as an object. A duration becomes milliseconds, and its name gets the suffix `Ms`.
    pub(super) fn fields(&self, step: &Step, copy: Option<usize>) -> Result<Value> {
        let mut fields = Map::new();
        for (name, text) in &step.fields {
            let suffix = if self.duration(text).is_some() { "Ms" } else { "" };
            fields.insert(format!("{name}{suffix}"), self.value(&with_index(text, copy))?);
        }
        Ok(fields.into())
    }

    pub(super) fn expectation(&self, step: &Step) -> Result<Expectation> {
        let conditions = step.conditions.iter().map(|(path, relation, text)| {
            Ok(Condition { path: path.replace('~', &self.prefix), relation: *relation, value: self.value(text)? })
        });
        Ok(Expectation { codes: step.codes.clone(), conditions: conditions.collect::<Result<_>>()? })
    }

    /// Returns the path of an HTTP call, each segment of which is a value.
    pub(super) fn path(&self, text: &str, copy: Option<usize>) -> Result<String> {
        let text = with_index(text, copy);
        let segments = text.split('/').map(|segment| Ok(api::text(&self.value(segment)?)));
        Ok(segments.collect::<Result<Vec<_>>>()?.join("/"))
    }

    pub(super) fn duration(&self, text: &str) -> Option<Duration> {
        text.ends_with('s').then(|| humantime::parse_duration(text).ok()).flatten().map(|it| it * self.slowdown)
    }

    fn value(&self, text: &str) -> Result<Value> {
        if let Some(items) = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            return items.split_terminator(',').map(|item| self.value(item)).collect();
        }
        if let Some(reference) = text.strip_prefix('$') {
            let (name, path) = reference.split_once('.').unwrap_or((reference, ""));
            let found = self.results.get(name).map(|result| lookup(result, path));
            return found.filter(|value| !value.is_null()).with_context(|| format!("{text} has no value"));
        }
        Ok(match self.duration(text) {
            Some(duration) => (duration.as_millis() as u64).into(),
            None => serde_json::from_str(text).unwrap_or_else(|_| text.replace('~', &self.prefix).into()),
        })
    }
}

fn with_index(text: &str, copy: Option<usize>) -> String {
    copy.map_or_else(|| text.to_owned(), |index| text.replace('#', &index.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_becomes_json() {
        let results = HashMap::from([("x".to_owned(), json!({"token": 7}))]);
        let values = Values { prefix: "go-1-".to_owned(), slowdown: 2, results };
        let list = values.value("[~a,$x.token,1500ms,null,true,0,words]").unwrap();
        assert_eq!(list, json!(["go-1-a", 7, 3000, null, true, 0, "words"]));
        assert_eq!(values.path("/locks/~n#/$x.token", Some(3)).unwrap(), "/locks/go-1-n3/7");
        assert!(values.value("$x.version").is_err());
    }
}
