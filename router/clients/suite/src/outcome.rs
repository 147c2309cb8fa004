//! The result of a step, and the expectation that a script has of it.

use std::{cmp::Ordering, fmt};

use serde_json::Value;

/// The longest part of a document that a failure shows.
const SHOWN_CHARS: usize = 600;

/// A driver's response or event, or a response of the HTTP API.
#[derive(Clone, Debug)]
pub(crate) struct Outcome {
    /// `ok`, the code of an error, or the name of an event.
    pub(crate) code: String,
    pub(crate) body: Value,
}

impl Outcome {
    pub(crate) fn new(code: &str, body: Value) -> Outcome {
        Outcome { code: code.to_owned(), body }
    }

    pub(crate) fn ok(body: Value) -> Outcome {
        Outcome::new("ok", body)
    }

    pub(crate) fn is_ok(&self) -> bool {
        self.code == "ok"
    }

    /// Returns the body of a success.
    pub(crate) fn into_body(self) -> anyhow::Result<Value> {
        anyhow::ensure!(self.is_ok(), "expected ok, got {self}");
        Ok(self.body)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.body {
            Value::Null => f.write_str(&self.code),
            body => write!(f, "{} {:.SHOWN_CHARS$}", self.code, body.to_string()),
        }
    }
}

/// An outcome must have one of the codes, and meet all conditions.
pub(crate) struct Expectation {
    pub(crate) codes: Vec<String>,
    pub(crate) conditions: Vec<Condition>,
}

impl Expectation {
    pub(crate) fn is_met_by(&self, outcome: &Outcome) -> bool {
        self.codes.contains(&outcome.code) && self.conditions.iter().all(|it| it.holds_for(&outcome.body))
    }

    /// Returns whether an unexpected outcome errs on the safe side: the client gave up a call, is late, or trusts a lock
    /// less than it could. A guard that should be lost and is not, a wrong token and a wrong version never do.
    pub(crate) fn is_missed_safely_by(&self, outcome: &Outcome) -> bool {
        let expects_held = |it: &Condition| it.relation == Relation::Equal && it.path == "state" && it.value == "held";
        match (outcome.code.as_str(), outcome.body["state"].as_str()) {
            ("unavailable" | "outcome-unknown" | "lock-lost" | "pending", _) | ("ok", Some("lost")) => true,
            ("ok", Some("jeopardy")) => self.conditions.iter().any(expects_held),
            _ => false,
        }
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.codes.join("|"))?;
        self.conditions.iter().try_for_each(|Condition { path, relation, value }| {
            write!(f, " {path}{}{:.SHOWN_CHARS$}", relation.symbol(), value.to_string())
        })
    }
}

/// A comparison of one field with a value.
pub(crate) struct Condition {
    pub(crate) path: String,
    pub(crate) relation: Relation,
    pub(crate) value: Value,
}

impl Condition {
    fn holds_for(&self, body: &Value) -> bool {
        let found = lookup(body, &self.path);
        let order = found.as_f64().zip(self.value.as_f64()).and_then(|(found, value)| found.partial_cmp(&value));
        match self.relation {
            Relation::Equal => found == self.value,
            Relation::Different => found != self.value,
            Relation::Greater => order == Some(Ordering::Greater),
            Relation::Less => order == Some(Ordering::Less),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Relation {
    Different,
    Equal,
    Greater,
    Less,
}

impl Relation {
    /// `!=` comes before `=`, which is a part of it.
    pub(crate) const ALL: [Relation; 4] = [Relation::Different, Relation::Equal, Relation::Greater, Relation::Less];

    pub(crate) fn symbol(self) -> &'static str {
        match self {
            Relation::Different => "!=",
            Relation::Equal => "=",
            Relation::Greater => ">",
            Relation::Less => "<",
        }
    }
}

/// Returns the value at a path such as `holders.0.holder` or `entries.length`, or `null` if there is none.
pub(crate) fn lookup(value: &Value, path: &str) -> Value {
    let (first, rest) = path.split_once('.').unwrap_or((path, ""));
    match (value, first) {
        (_, "") => value.clone(),
        (Value::Array(items), "length") => items.len().into(),
        (Value::Object(fields), "length") => fields.len().into(),
        (Value::Array(_), index) => index.parse().map_or(Value::Null, |index: usize| lookup(&value[index], rest)),
        _ => lookup(&value[first], rest),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn holds(path: &str, relation: Relation, value: Value) -> bool {
        let body = json!({"token": 7, "holders": [{"holder": "a"}]});
        Condition { path: path.to_owned(), relation, value }.holds_for(&body)
    }

    #[test]
    fn conditions_follow_paths() {
        assert!(holds("holders.0.holder", Relation::Equal, json!("a")));
        assert!(holds("holders.length", Relation::Equal, json!(1)));
        assert!(holds("holders.1", Relation::Equal, Value::Null));
        assert!(holds("token", Relation::Greater, json!(6)));
        assert!(!holds("token", Relation::Greater, json!(7)));
        assert!(!holds("token", Relation::Different, json!(7)));
    }

    #[test]
    fn only_giving_up_errs_on_the_safe_side() {
        let is_safe = |expected: &str, got: Outcome| {
            let condition = Condition { path: "state".to_owned(), relation: Relation::Equal, value: json!(expected) };
            Expectation { codes: vec!["ok".to_owned()], conditions: vec![condition] }.is_missed_safely_by(&got)
        };
        let state = |state: &str| Outcome::ok(json!({"state": state}));
        assert!(is_safe("held", state("jeopardy")) && is_safe("held", state("lost")));
        assert!(is_safe("held", Outcome::new("unavailable", Value::Null)));
        assert!(!is_safe("lost", state("jeopardy")) && !is_safe("lost", state("held")));
        assert!(!is_safe("held", Outcome::new("lock-free", Value::Null)));
        assert!(!is_safe("held", Outcome::ok(json!({"version": 3}))));
    }

    #[test]
    fn a_missing_field_is_neither_less_nor_greater() {
        assert!(!holds("ageMs", Relation::Less, json!(1)));
        assert!(!holds("ageMs", Relation::Greater, json!(-1)));
    }
}
