//! The rules for values. A rule reads and checks a value, and gives the JSON Schema of the same limits.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{DeserializeSeed, Error, Expected, IntoDeserializer, SeqAccess, Unexpected, Visitor},
};
#[cfg(test)]
use utoipa::{
    ToSchema,
    openapi::{
        Ref, RefOr, Schema, Type,
        schema::{ArrayBuilder, ObjectBuilder, OneOfBuilder},
    },
};
use wardlock_protocol::{Millis, limits};

/// Makes a rule a seed, which asks the deserializer for its type of value by `$method`.
macro_rules! seed {
    ([$($generics:tt)*] $rule:ty, $method:ident) => {
        impl<'de, $($generics)*> serde::de::DeserializeSeed<'de> for $rule {
            type Value = <Self as Visitor<'de>>::Value;

            fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Self::Value, D::Error> {
                from.$method(self)
            }
        }
    };
}

pub(super) use seed;

/// A string whose length in bytes is within limits.
pub(crate) struct Text<T> {
    min: usize,
    max: Option<usize>,
    parse: fn(&str) -> Result<T, String>,
}

pub(crate) fn text(min: usize, max: usize) -> Text<String> {
    parsed(|text| Ok(text.to_owned())).within(min, max)
}

/// A string that `parse` accepts.
pub(crate) fn parsed<T>(parse: fn(&str) -> Result<T, String>) -> Text<T> {
    Text { min: 0, max: None, parse }
}

impl<T> Text<T> {
    pub(crate) fn within(self, min: usize, max: usize) -> Text<T> {
        Text { min, max: Some(max), ..self }
    }

    #[cfg(test)]
    pub(crate) fn schema(self) -> ObjectBuilder {
        ObjectBuilder::new().schema_type(Type::String).min_length(self.max.and(Some(self.min))).max_length(self.max)
    }
}

impl<T> Visitor<'_> for Text<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        let value = (self.parse)(text).map_err(E::custom)?;
        match (self.min, self.max, text.len()) {
            (1, _, 0) => Err(E::custom("must not be empty")),
            (min, Some(max), length) if !(min..=max).contains(&length) => {
                Err(E::custom(format_args!("must have {min} to {max} bytes, not {length}")))
            }
            _ => Ok(value),
        }
    }
}

seed!([T] Text<T>, deserialize_str);

/// A whole number within limits.
pub(crate) struct Whole<T> {
    min: i64,
    max: i64,
    convert: fn(i64) -> T,
}

/// `convert` gets only numbers from `min` to `max`.
pub(crate) fn whole<T>(min: i64, max: i64, convert: fn(i64) -> T) -> Whole<T> {
    Whole { min, max, convert }
}

impl<T> Whole<T> {
    #[cfg(test)]
    pub(crate) fn schema(self) -> ObjectBuilder {
        ObjectBuilder::new().schema_type(Type::Integer).minimum(Some(self.min)).maximum(Some(self.max))
    }

    fn check<E: Error>(self, number: Option<i64>) -> Result<T, E> {
        match number.filter(|number| (self.min..=self.max).contains(number)) {
            Some(number) => Ok((self.convert)(number)),
            None => Err(E::custom(format_args!("must be {}", &self as &dyn Expected))),
        }
    }
}

impl<T> Visitor<'_> for Whole<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a whole number from {} to {}", self.min, self.max)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        self.check(Some(number))
    }

    /// JSON has one type of number, so 1.0 is 1, as far as a float is exact.
    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        self.check((number.fract() == 0.0 && number.abs() < limits::TOKEN_END as f64).then_some(number as i64))
    }
}

seed!([T] Whole<T>, deserialize_i64);

/// A duration within limits: a number of seconds, or a string with units, such as `500ms` or `1m30s`.
pub(crate) struct Span {
    min: f64,
    max: f64,
}

pub(crate) fn duration(min: Millis, max: Millis) -> Span {
    Span { min: min.0 as f64 / 1000.0, max: max.0 as f64 / 1000.0 }
}

impl Span {
    /// The schema names only the number, so that generated clients get a plain type.
    #[cfg(test)]
    pub(crate) fn schema(self) -> ObjectBuilder {
        ObjectBuilder::new().schema_type(Type::Number).minimum(Some(self.min)).maximum(Some(self.max))
    }

    /// The limits hold for the value as it was sent, as in the schema, not for the rounded one.
    pub(crate) fn millis(&self, seconds: f64) -> Option<Millis> {
        (self.min..=self.max).contains(&seconds).then_some(Millis((seconds * 1000.0).round() as u64))
    }
}

impl Visitor<'_> for Span {
    type Value = Millis;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of seconds, or a duration such as \"500ms\", \"30s\" or \"5m\"")
    }

    fn visit_f64<E: Error>(self, seconds: f64) -> Result<Millis, E> {
        self.millis(seconds).ok_or_else(|| E::custom(format_args!("must be from {} to {} seconds", self.min, self.max)))
    }

    fn visit_i64<E: Error>(self, seconds: i64) -> Result<Millis, E> {
        self.visit_f64(seconds as f64)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Millis, E> {
        match humantime::parse_duration(text) {
            Ok(duration) => self.visit_f64(duration.as_secs_f64()),
            Err(_) => Err(E::invalid_type(Unexpected::Str(text), &self)),
        }
    }
}

seed!([] Span, deserialize_f64);

/// True or false.
pub(crate) struct Flag;

impl Flag {
    #[cfg(test)]
    pub(crate) fn schema(self) -> ObjectBuilder {
        ObjectBuilder::new().schema_type(Type::Boolean)
    }
}

impl<'de> DeserializeSeed<'de> for Flag {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<bool, D::Error> {
        bool::deserialize(from)
    }
}

/// The name of one of a few values.
pub(crate) struct OneOf<T, const N: usize> {
    choices: [T; N],
    name: fn(T) -> &'static str,
}

pub(crate) fn one_of<T, const N: usize>(choices: [T; N], name: fn(T) -> &'static str) -> OneOf<T, N> {
    OneOf { choices, name }
}

impl<T: Copy, const N: usize> OneOf<T, N> {
    #[cfg(test)]
    pub(crate) fn schema(self) -> ObjectBuilder {
        ObjectBuilder::new().schema_type(Type::String).enum_values(Some(self.choices.map(self.name)))
    }
}

impl<T: Copy, const N: usize> Visitor<'_> for OneOf<T, N> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one of {:?}", self.choices.map(self.name))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        let found = self.choices.into_iter().find(|choice| (self.name)(*choice) == text);
        found.ok_or_else(|| E::invalid_type(Unexpected::Str(text), &self))
    }
}

seed!([T: Copy, const N: usize] OneOf<T, N>, deserialize_str);

/// A list whose length is within limits.
pub(crate) struct List<T> {
    min: usize,
    max: usize,
    or_one: bool,
    item: PhantomData<T>,
}

pub(crate) fn list<T>(min: usize, max: usize) -> List<T> {
    List { min, max, or_one: false, item: PhantomData }
}

impl<T> List<T> {
    /// Lets a string stand for a list of one.
    pub(crate) fn or_one(self) -> List<T> {
        List { or_one: true, ..self }
    }
}

#[cfg(test)]
impl<T: ToSchema> List<T> {
    pub(crate) fn schema(self) -> RefOr<Schema> {
        let item = Ref::from_schema_name(T::name());
        let min = Some(self.min).filter(|min| *min > 0);
        let list = ArrayBuilder::new().items(item.clone()).min_items(min).max_items(Some(self.max));
        if self.or_one { OneOfBuilder::new().item(item).item(list).into() } else { list.into() }
    }
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for List<T> {
    type Value = Vec<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.or_one { "a string or a list of strings" } else { "a list" })
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<T>, E> {
        T::deserialize(text.into_deserializer()).map(|item| vec![item])
    }

    /// The length is checked first, so that a list of tiny items cannot fill the memory.
    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        let (List { min, max, .. }, length) = (self, items.size_hint().unwrap_or(usize::MAX));
        if !(min..=max).contains(&length) {
            return Err(Error::custom(format_args!("must have {min} to {max} items, not {length}")));
        }
        let mut list = Vec::with_capacity(length);
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(list)
    }
}

impl<'de, T: Deserialize<'de>> DeserializeSeed<'de> for List<T> {
    type Value = Vec<T>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Vec<T>, D::Error> {
        if self.or_one { from.deserialize_any(self) } else { from.deserialize_seq(self) }
    }
}
