//! Reads the value of one field.

use std::{borrow::Cow, fmt, iter, vec};

use serde::{
    Deserializer,
    de::{self, DeserializeSeed, Expected, IntoDeserializer, SeqAccess, Unexpected, Visitor},
    forward_to_deserialize_any,
};
use serde_json::{Number, Value, value::RawValue};

use super::Object;
use crate::api::{Code, Problem};

/// A value as it was sent.
pub(crate) enum Input<'a> {
    /// A field of a body.
    Json(&'a RawValue),
    /// A parameter of a query, or a header.
    Text(Cow<'a, str>),
}

impl Input<'_> {
    pub(super) fn is_null(&self) -> bool {
        matches!(self, Input::Json(json) if json.get() == "null")
    }

    /// The value, if it is a string that needs no unescaping.
    fn as_str(&self) -> Option<&str> {
        match self {
            Input::Text(text) => Some(text),
            Input::Json(json) => json.get().strip_prefix('"')?.strip_suffix('"').filter(|text| !text.contains('\\')),
        }
    }

    /// The number in a string, as shells, forms and spreadsheets send it. In a body it must be a plain decimal.
    fn quoted_number(&self, may_have_fraction: bool) -> Option<Number> {
        let text = self.as_str()?;
        match self {
            Input::Text(_) if may_have_fraction => Number::from_f64(text.parse().ok()?),
            Input::Text(_) => text.parse::<i64>().ok().map(Number::from),
            Input::Json(_) if text.bytes().all(|b| b.is_ascii_digit() || b"-.".contains(&b)) => text.parse().ok(),
            Input::Json(_) => None,
        }
    }
}

/// Reads a value that is not part of a request type.
pub(crate) fn read_field<'a, S: DeserializeSeed<'a>>(
    name: &str,
    input: Input<'a>,
    seed: S,
) -> Result<S::Value, Problem> {
    seed.deserialize(Field { name, index: None, input, siblings: None }).map_err(|error| error.in_field(name))
}

/// The deserializer of one field, or of one item of a list.
pub(super) struct Field<'f, 'a> {
    pub(super) name: &'f str,
    pub(super) index: Option<usize>,
    pub(super) input: Input<'a>,
    /// The other fields, among which a query has the rest of a list.
    pub(super) siblings: Option<&'f mut Object<'a>>,
}

macro_rules! numbers {
    ($may_have_fraction:literal: $($method:ident)+) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.input.quoted_number($may_have_fraction) {
                Some(number) => visit_number(&number, visitor),
                None => self.deserialize_any(visitor),
            }
        }
    )+};
}

impl<'a> Deserializer<'a> for Field<'_, 'a> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let json = match (&self.input, self.input.as_str()) {
            (Input::Json(json), None) => json.get(),
            (_, text) => return visitor.visit_str(text.unwrap_or_default()),
        };
        match serde_json::from_str(json).map_err(|e| Error::Malformed(e.to_string()))? {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(flag),
            Value::Number(number) => visit_number(&number, visitor),
            Value::String(text) => visitor.visit_string(text),
            nested => nested.deserialize_any(visitor).map_err(de::Error::custom),
        }
    }

    numbers!(false: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64);
    numbers!(false: deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64);
    numbers!(true: deserialize_f32 deserialize_f64);

    /// A flag in a query is true without a value. Python writes `True`, others write 1.
    fn deserialize_bool<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let is_one_of = |words: &[&str]| match &self.input {
            Input::Json(json) => json.get() == words[0],
            Input::Text(text) => words.iter().any(|word| text.eq_ignore_ascii_case(word)),
        };
        match (is_one_of(&["true", "1", ""]), is_one_of(&["false", "0"])) {
            (false, false) => Err(Error::Invalid("must be true or false".to_owned())),
            (flag, _) => visitor.visit_bool(flag),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.input.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    /// A [`RawValue`] asks for this. It stays as it was written.
    fn deserialize_newtype_struct<V: Visitor<'a>>(self, name: &'static str, visitor: V) -> Result<V::Value, Error> {
        match self.input {
            Input::Json(json) => json.deserialize_newtype_struct(name, visitor).map_err(de::Error::custom),
            Input::Text(_) => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self.input.as_str() {
            Some(text) => visitor.visit_enum(text.into_deserializer()),
            None => match serde::Deserialize::deserialize(self) {
                Ok::<String, _>(unescaped) => visitor.visit_enum(unescaped.into_deserializer()),
                Err(_) => Err(de::Error::unknown_variant("", variants)),
            },
        }
    }

    fn deserialize_seq<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value, Error> {
        let Field { name, input, mut siblings, .. } = self;
        let items: Vec<Input<'a>> = match input {
            Input::Json(json) => match serde_json::from_str::<Vec<&RawValue>>(json.get()) {
                Ok(items) => items.into_iter().map(Input::Json).collect(),
                Err(_) => return Err(Error::Invalid("must be a list".to_owned())),
            },
            first => iter::successors(Some(first), |_| siblings.as_mut()?.take(name)).collect(),
        };
        visitor.visit_seq(Items { name, items: items.into_iter().enumerate() })
    }

    fn deserialize_struct<V: Visitor<'a>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let object = match self.input {
            Input::Json(json) if json.get().starts_with('{') => Object::json(json.get().as_bytes()),
            _ => Err(Code::InvalidField.because("must be an object")),
        };
        let read = object.map_err(Error::Refused).and_then(|object| object.deserialize_struct(name, fields, visitor));
        read.map_err(|error| match (error, self.index) {
            (Error::Refused(problem), Some(index)) => Error::Refused(problem.within(format!("{}[{index}]", self.name))),
            (Error::Refused(problem), None) => Error::Refused(problem.within(self.name.to_owned())),
            (other, _) => other,
        })
    }

    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        i128 u128 char str string bytes byte_buf unit unit_struct tuple tuple_struct map identifier ignored_any
    }
}

fn visit_number<'a, V: Visitor<'a>>(number: &Number, visitor: V) -> Result<V::Value, Error> {
    match number.as_i64() {
        Some(whole) => visitor.visit_i64(whole),
        None => visitor.visit_f64(number.as_f64().unwrap_or(f64::NAN)),
    }
}

/// The items of a list.
struct Items<'f, 'a> {
    name: &'f str,
    items: iter::Enumerate<vec::IntoIter<Input<'a>>>,
}

impl<'a> SeqAccess<'a> for Items<'_, 'a> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'a>>(&mut self, seed: S) -> Result<Option<S::Value>, Error> {
        let Some((index, input)) = self.items.next() else { return Ok(None) };
        seed.deserialize(Field { name: self.name, index: Some(index), input, siblings: None }).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.items.len())
    }
}

/// The reason why a value cannot be read. It becomes a [`Problem`] where the name of its field is known.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Invalid(String),
    /// The value is not JSON that a parser can hold: a number overflows, or it is nested too deeply.
    #[error("{0}")]
    Malformed(String),
    #[error("{0} is required")]
    Missing(&'static str),
    #[error("{}", .0.detail())]
    Refused(Problem),
}

impl Error {
    pub(super) fn in_field(self, name: &str) -> Problem {
        match self {
            Error::Refused(problem) => problem,
            Error::Malformed(why) => Code::MalformedField.because(format!("{name}: {why}")).with("field", name),
            other => Problem::field(name, format!("{name}: {other}")),
        }
    }
}

impl de::Error for Error {
    fn custom<T: fmt::Display>(why: T) -> Error {
        Error::Invalid(why.to_string())
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Error {
        Error::Invalid(format!("must be {expected}"))
    }

    fn unknown_variant(_: &str, variants: &'static [&'static str]) -> Error {
        Error::Invalid(format!("must be one of {variants:?}"))
    }

    fn missing_field(name: &'static str) -> Error {
        Error::Missing(name)
    }
}
