//! Conditional requests (RFC 9110, section 13): `If-Match`, `If-None-Match` and `expectedVersion`.
//!
//! An entity tag is a version: `"3"`. Other tags match no version. `If-Match` compares strongly, so a weak tag never
//! matches; `If-None-Match` compares weakly.

use http::{HeaderMap, HeaderName, header};
use serde::Serialize;
use wardlock_protocol::{Change, Version};

use super::{Call, Code, Problem};

/// The version that a change requires.
#[derive(Serialize)]
pub(crate) struct Condition {
    headers: HeaderConditions,
    expected: Option<Version>,
}

impl Condition {
    pub(crate) fn of(call: &Call<'_>, expected: Option<Version>) -> Result<Condition, Problem> {
        Condition { headers: HeaderConditions::of(call.headers)?, expected: None }.and(expected)
    }

    /// Adds an expected version from another part of the request. Both must agree.
    pub(crate) fn and(self, expected: Option<Version>) -> Result<Condition, Problem> {
        let both = Condition { expected: expected.or(self.expected), ..self };
        let is_twice = self.expected.is_some_and(|before| Some(before) != both.expected);
        if is_twice || both.expected.is_some_and(|expected| !both.headers.allow(expected)) {
            return Err(Problem::field("expectedVersion", "the request expects two different versions"));
        }
        Ok(both)
    }

    pub(crate) fn is_some(&self) -> bool {
        self.expected.is_some() || !self.headers.is_empty()
    }

    /// The required version, if only one is allowed.
    pub(crate) fn only(&self) -> Option<Version> {
        self.expected.or_else(|| self.headers.only())
    }

    /// Returns the current version if the condition allows to change it. Version 0 means that the path has no value.
    pub(crate) fn check(&self, current: Version, change: &Change) -> Result<Version, Problem> {
        match (self.headers.allow(current), self.expected.is_none_or(|expected| expected == current)) {
            (true, true) => Ok(current),
            (true, false) => Err(mismatch(Code::VersionMismatch, current).with("success", false)),
            // Deleting a path without a value is a 404, whatever the condition.
            (false, _) if current == Version(0) && *change == Change::Delete => {
                Err(no_value(None).with("success", false))
            }
            (false, _) => Err(mismatch(Code::PreconditionFailed, current).with("success", false)),
        }
    }
}

/// The conditions in a request's headers.
#[derive(Debug, Default, Serialize)]
pub(crate) struct HeaderConditions {
    matches: Option<Tags>,
    none_match: Option<Tags>,
}

impl HeaderConditions {
    /// The conditions of a change.
    ///
    /// # Errors
    /// A header is malformed: a change must not ignore a condition.
    pub(crate) fn of(headers: &HeaderMap) -> Result<HeaderConditions, Problem> {
        let read = |name: HeaderName, text: &str| {
            tags(headers, &name).map_err(|Malformed| {
                Problem::field(text, format!("{text} must have entity tags as ETag returns them, such as \"3\", or *"))
            })
        };
        let matches = read(header::IF_MATCH, "If-Match")?;
        Ok(HeaderConditions { matches, none_match: read(header::IF_NONE_MATCH, "If-None-Match")? })
    }

    /// The conditions of a read, without the malformed ones.
    pub(crate) fn of_read(headers: &HeaderMap) -> HeaderConditions {
        let read = |name| tags(headers, &name).unwrap_or_default();
        HeaderConditions { matches: read(header::IF_MATCH), none_match: read(header::IF_NONE_MATCH) }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.matches.is_none() && self.none_match.is_none()
    }

    /// Whether a change may replace this version. Version 0 means that the path has no value.
    pub(crate) fn allow(&self, current: Version) -> bool {
        self.are_met(current) && !self.is_known(current)
    }

    /// Whether `If-Match` holds.
    pub(crate) fn are_met(&self, current: Version) -> bool {
        self.matches.as_ref().is_none_or(|tags| tags.have(current))
    }

    /// Whether the client has this version already, by `If-None-Match`.
    pub(crate) fn is_known(&self, current: Version) -> bool {
        self.none_match.as_ref().is_some_and(|tags| tags.have(current))
    }

    /// The required version, if only one is allowed.
    pub(crate) fn only(&self) -> Option<Version> {
        match (&self.matches, &self.none_match) {
            (Some(Tags::These(versions)), None) if versions.len() == 1 => versions.first().copied(),
            (None, Some(Tags::Any)) => Some(Version(0)),
            _ => None,
        }
    }
}

/// The versions that a header names.
#[derive(Debug, PartialEq, Serialize)]
enum Tags {
    /// `*`: any version.
    Any,
    These(Vec<Version>),
}

impl Tags {
    /// Whether the current version is among them. Version 0 means that the path has no value, and is never among them.
    fn have(&self, current: Version) -> bool {
        current != Version(0)
            && match self {
                Tags::Any => true,
                Tags::These(versions) => versions.contains(&current),
            }
    }
}

struct Malformed;

/// The tags in all lines of a header; `None` if the header is absent.
fn tags(headers: &HeaderMap, name: &HeaderName) -> Result<Option<Tags>, Malformed> {
    let is_strong = name == header::IF_MATCH;
    let mut versions = None;
    for line in headers.get_all(name) {
        if line.as_bytes().trim_ascii() == b"*" {
            return Ok(Some(Tags::Any));
        }
        list(line.as_bytes(), is_strong, versions.get_or_insert_default())?;
    }
    Ok(versions.map(Tags::These))
}

/// Reads a list of entity tags. A tag may contain commas, and the list may have empty items.
fn list(mut rest: &[u8], is_strong: bool, versions: &mut Vec<Version>) -> Result<(), Malformed> {
    loop {
        rest = rest.trim_ascii_start();
        if let Some(behind) = rest.strip_prefix(b",") {
            rest = behind;
            continue;
        }
        if rest.is_empty() {
            return Ok(());
        }
        let (is_weak, opened) = match rest.strip_prefix(b"W/") {
            Some(behind) => (true, behind),
            None => (false, rest),
        };
        let opened = opened.strip_prefix(b"\"").ok_or(Malformed)?;
        let end = opened.iter().position(|byte| *byte == b'"').ok_or(Malformed)?;
        if !(is_weak && is_strong) {
            versions.extend(version(&opened[..end]));
        }
        rest = opened[end + 1..].trim_ascii_start();
        if !rest.is_empty() && !rest.starts_with(b",") {
            return Err(Malformed);
        }
    }
}

/// The version of a tag, in its exact form: `03` is not 3.
fn version(tag: &[u8]) -> Option<Version> {
    let text = std::str::from_utf8(tag).ok()?;
    text.parse().ok().filter(|version: &u64| version.to_string() == text).map(Version)
}

pub(crate) fn mismatch(code: Code, current: Version) -> Problem {
    let detail = match current {
        Version(0) => "the path has no value".to_owned(),
        current => format!("the path is at version {current}; read it again"),
    };
    code.because(detail).with("currentVersion", current.0)
}

pub(crate) fn no_value(version: Option<Version>) -> Problem {
    match version {
        None => Code::NoSuchPath.because("it was never set, or is deleted"),
        Some(_) => {
            let detail = "the version is no longer stored, never existed, or is a deletion";
            Code::NoSuchVersion.because(detail)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(lines: &[(HeaderName, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(name, value.parse().expect("a value"));
        }
        headers
    }

    #[test]
    fn tags_match_as_rfc_9110_says() {
        for (given, strong, weak) in [
            ("*", true, true),
            ("\"3\"", true, true),
            (" \"1\" , \"3\"", true, true),
            ("\"a,b\",\"3\"", true, true),
            (",, \"3\",", true, true),
            ("W/\"3\"", false, true),
            ("W/\"3\", \"4\"", false, true),
            ("\"4\"", false, false),
            ("\"03\"", false, false),
            ("\"+3\"", false, false),
            ("\"\"", false, false),
            ("\"99999999999999999999\"", false, false),
            ("\"5d8c72a5edda8d6a:0\"", false, false),
            ("", false, false),
        ] {
            let matches = HeaderConditions::of(&headers(&[(header::IF_MATCH, given)])).expect("it is well formed");
            assert_eq!(matches.allow(Version(3)), strong, "If-Match: {given}");
            assert!(!matches.allow(Version(0)), "nothing matches a path without a value: {given}");
            let none = HeaderConditions::of(&headers(&[(header::IF_NONE_MATCH, given)])).expect("it is well formed");
            assert_eq!(none.allow(Version(3)), !weak, "If-None-Match: {given}");
            assert!(none.allow(Version(0)), "{given}");
        }
    }

    #[test]
    fn all_lines_of_both_headers_count() {
        let both = [(header::IF_MATCH, "\"3\""), (header::IF_MATCH, "\"4\""), (header::IF_NONE_MATCH, "\"4\"")];
        let conditions = HeaderConditions::of(&headers(&both)).expect("it is well formed");
        assert_eq!([2, 3, 4].map(|at| conditions.allow(Version(at))), [false, true, false]);
        assert_eq!(conditions.only(), None);
        let one = |name, value| HeaderConditions::of(&headers(&[(name, value)])).ok().and_then(|found| found.only());
        assert_eq!(one(header::IF_MATCH, "\"3\""), Some(Version(3)));
        assert_eq!(one(header::IF_NONE_MATCH, "*"), Some(Version(0)));
        assert_eq!(one(header::IF_MATCH, "*"), None);
    }

    #[test]
    fn a_malformed_condition_refuses_a_change_and_not_a_read() {
        for wrong in ["3", "\"3", "\"3\" \"4\"", "W/3", "w/\"3\"", "\"3\", *"] {
            for name in [header::IF_MATCH, header::IF_NONE_MATCH] {
                let given = headers(&[(name, wrong)]);
                assert!(HeaderConditions::of(&given).is_err(), "{wrong}");
                assert!(HeaderConditions::of_read(&given).is_empty(), "{wrong}");
            }
        }
    }
}
