//! Reads the fields of a body one by one, by the rules that the request types use.

use std::{marker::PhantomData, time::Duration};

use serde::de::{DeserializeOwned, DeserializeSeed};
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};
use wardlock_protocol::{LockId, Metadata, Millis, Mode, Name, SessionId, Token, Version};

pub use crate::api::input::BODY_BYTES;
use crate::api::{
    Code, Problem,
    handlers::locks::lock_mode,
    input::{self, Input, Object},
    types::{self, Optional, rules},
};

#[deprecated(note = "`api::Api::call` reads and checks whole requests")]
#[derive(Debug, Default)]
pub struct Fields(Vec<(String, Box<RawValue>)>);

impl Fields {
    pub fn parse(body: &[u8]) -> Result<Fields, Problem> {
        let body = input::in_utf8(body);
        let fields = Object::json(&body)?.fields.into_iter().filter_map(|(name, input)| match input {
            Input::Json(json) => Some((name.into_owned(), json.to_owned())),
            Input::Text(_) => None,
        });
        Ok(Fields(fields.collect()))
    }

    pub fn of(value: Value) -> Result<Fields, Problem> {
        if value.is_null() { Ok(Fields::default()) } else { Fields::parse(value.to_string().as_bytes()) }
    }

    pub fn raw(&mut self, field: &str) -> Option<Box<RawValue>> {
        let at = self.0.iter().position(|(name, _)| name == field)?;
        Some(self.0.remove(at).1).filter(|json| json.get() != "null")
    }

    fn by_rule<T>(
        &mut self,
        field: &str,
        rule: impl for<'a> DeserializeSeed<'a, Value = T>,
    ) -> Result<Option<T>, Problem> {
        self.raw(field).map(|json| input::read_field(field, Input::Json(&json), rule)).transpose()
    }

    fn optional<T: DeserializeOwned>(&mut self, field: &str) -> Result<Option<T>, Problem> {
        self.by_rule(field, PhantomData)
    }

    fn required<T: DeserializeOwned>(&mut self, field: &str) -> Result<T, Problem> {
        self.optional(field)?.ok_or_else(|| missing(field))
    }

    pub fn raw_list(&mut self, field: &'static str, max: usize) -> Result<Vec<Box<RawValue>>, Problem> {
        Ok(self.by_rule(field, rules::list(0, max))?.unwrap_or_default())
    }

    pub fn has(&self, field: &str) -> bool {
        self.0.iter().any(|(name, json)| name == field && json.get() != "null")
    }

    pub fn finish(self) -> Result<(), Problem> {
        self.0.first().map_or(Ok(()), |(field, _)| Err(Problem::unknown_field(field)))
    }

    pub fn text(&mut self, field: &'static str) -> Result<Option<String>, Problem> {
        self.optional(field)
    }

    pub fn label(&mut self, field: &'static str) -> Result<String, Problem> {
        Ok(self.required::<types::Label>(field)?.0)
    }

    pub fn flag(&mut self, field: &'static str) -> Result<Option<bool>, Problem> {
        self.optional(field)
    }

    pub fn seconds(&mut self, field: &'static str, min: Millis, max: Millis) -> Result<Option<Millis>, Problem> {
        self.by_rule(field, rules::duration(min, max))
    }

    pub fn integer(&mut self, field: &'static str, min: i64, max: i64) -> Result<Option<i64>, Problem> {
        self.by_rule(field, rules::whole(min, max, |number| number))
    }

    pub fn version(&mut self, field: &'static str) -> Result<Option<Version>, Problem> {
        Ok(self.optional::<types::Version>(field)?.value())
    }

    pub fn session(&mut self) -> Result<SessionId, Problem> {
        Ok(self.required::<types::SessionId>("sessionId")?.0)
    }

    pub fn session_if_any(&mut self) -> Result<Option<SessionId>, Problem> {
        Ok(self.optional::<types::SessionId>("sessionId")?.value())
    }

    pub fn lock_id(&mut self) -> Result<LockId, Problem> {
        Ok(self.required::<types::LockId>("lockId")?.0)
    }

    pub fn lock_id_if_any(&mut self) -> Result<Option<LockId>, Problem> {
        Ok(self.optional::<types::LockId>("lockId")?.value())
    }

    pub fn mode(&mut self) -> Result<Mode, Problem> {
        lock_mode(self.optional::<types::Mode>("mode")?.value(), self.optional("permits")?, self.flag("hierarchy")?)
    }

    pub fn member_mode(&mut self) -> Result<Mode, Problem> {
        lock_mode(self.optional::<types::SetMode>("mode")?.value(), self.optional("permits")?, None)
    }

    pub fn new_mode(&mut self) -> Result<Mode, Problem> {
        Ok(self.required::<types::NewMode>("mode")?.0)
    }

    pub fn metadata(&mut self) -> Result<Metadata, Problem> {
        Ok(self.optional::<types::Metadata>("metadata")?.value().unwrap_or_default())
    }

    pub fn list(&mut self, field: &'static str, max: usize) -> Result<Vec<Value>, Problem> {
        self.list_if_any(field, max)?.ok_or_else(|| missing(field))
    }

    pub fn list_if_any(&mut self, field: &'static str, max: usize) -> Result<Option<Vec<Value>>, Problem> {
        self.by_rule(field, rules::list(0, max))
    }

    pub fn each<T>(
        list: &str,
        items: Vec<Value>,
        _schema: &'static str,
        read: impl Fn(&mut Fields) -> Result<T, Problem>,
    ) -> Result<Vec<T>, Problem> {
        input::each(list, items, |item| {
            let Value::Object(_) = item else { return Err(Code::InvalidField.because("must be an object")) };
            let mut fields = Fields::of(item)?;
            let item = read(&mut fields)?;
            fields.finish().map(|()| item)
        })
    }

    pub fn any(&mut self, field: &'static str) -> Value {
        self.optional(field).ok().flatten().unwrap_or_default()
    }

    pub fn name(&mut self, field: &'static str) -> Result<Name, Problem> {
        Ok(self.required::<types::Name>(field)?.0)
    }

    pub fn token(&mut self, field: &'static str) -> Result<Token, Problem> {
        Ok(self.required::<types::FencingToken>(field)?.0)
    }
}

impl From<Vec<(String, Value)>> for Fields {
    fn from(fields: Vec<(String, Value)>) -> Fields {
        Fields(fields.into_iter().map(|(name, value)| (name, to_raw_value(&value).unwrap_or_default())).collect())
    }
}

pub fn missing(field: &str) -> Problem {
    Problem::missing_field(field)
}

pub fn millis(seconds: f64, min: Millis, max: Millis) -> Option<Millis> {
    rules::duration(min, max).millis(seconds)
}

pub fn header_seconds(name: &str, text: &str, min: Millis, max: Millis) -> Result<Duration, Problem> {
    input::read_field(name, Input::Text(text.into()), rules::duration(min, max)).map(|ms| Duration::from_millis(ms.0))
}
