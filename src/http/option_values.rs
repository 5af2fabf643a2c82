//! The value types of options, each with its allowed values, its parser and its OpenAPI schema.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::time::Duration;

use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Value, json};
use utoipa::openapi::RefOr;
use utoipa::openapi::schema::{
    ArrayBuilder, KnownFormat, ObjectBuilder, Schema, SchemaFormat, Type,
};
use utoipa::{PartialSchema, ToSchema};

use super::problem::{Problem, excerpt};
use crate::nodes::NameRule;
use crate::protocol::{Ballot, FencingToken, LeaseId, LockKey, Locks, Metadata, Mode, OwnerLabel};
use crate::util::duration;

/// A duration, such as `30s`.
#[derive(Clone, Copy)]
pub(crate) struct Timespan(pub Duration);

/// A key as the client sent it. The [`NameRule`] turns it into a [`LockKey`].
#[derive(Clone)]
pub(crate) struct KeyText(String);

/// The number of slots of a semaphore.
#[derive(Clone, Copy)]
pub(crate) struct SlotLimit(pub u16);

/// The number of locks on a page.
#[derive(Clone, Copy)]
pub(crate) struct PageLimit(pub u16);

impl PageLimit {
    /// Maximum page size. It is bounded because every lock on a page is read from every node.
    const MAX: u16 = 1000;
}

impl Default for PageLimit {
    fn default() -> Self {
        Self(100)
    }
}

/// `true` or `false`.
#[derive(Clone, Copy)]
pub(crate) struct Flag(pub bool);

/// An option whose value is parsed from a string. In JSON, an integer or a boolean can also have
/// its native type.
trait StringOption: Sized {
    const FORMAT: Format;
    /// The end of the error for a JSON number, if quoting the number would not make it valid.
    const NUMBER_ADVICE: &'static str = "";

    fn parse(text: &str) -> Result<Self, String>;
}

/// The allowed values of an option, for the OpenAPI document and for error messages.
enum Format {
    /// A string with a length range and a pattern.
    Text(RangeInclusive<usize>, &'static str),
    Integer(RangeInclusive<u64>),
    OneOf(&'static [&'static str]),
    Boolean,
}

/// The pattern for a string without control characters. It omits the non-ASCII ones, because PHP
/// cannot parse a pattern that lists them.
const PRINTABLE: &str = r"^[^\x00-\x1F\x7F]+$";

impl Timespan {
    const MAX_LENGTH: usize = 64;
}

impl StringOption for Timespan {
    const FORMAT: Format = Format::Text(
        1..=Self::MAX_LENGTH,
        r"^(0|([0-9]+(\.[0-9]+)?(ms|s|m|h|d))+)$",
    );
    const NUMBER_ADVICE: &'static str = r#"; write it with a unit, such as "30s""#;

    fn parse(text: &str) -> Result<Self, String> {
        if text.len() > Self::MAX_LENGTH {
            let max = Self::MAX_LENGTH;
            return Err(format!("a duration has at most {max} characters"));
        }
        let parsed = duration::parse(text).map(Self);
        parsed.map_err(|error| format!("{:?} is not a duration; {error}", excerpt(text)))
    }
}

impl StringOption for LeaseId {
    const FORMAT: Format = Format::Text(Self::MIN..=Self::MAX, "^[A-Za-z0-9_-]{16,64}$");

    fn parse(text: &str) -> Result<Self, String> {
        Self::new(text).map_err(|error| error.to_string())
    }
}

impl StringOption for OwnerLabel {
    const FORMAT: Format = Format::Text(1..=Self::MAX_BYTES, PRINTABLE);

    fn parse(text: &str) -> Result<Self, String> {
        Self::new(text).map_err(|error| error.to_string())
    }
}

impl StringOption for KeyText {
    const FORMAT: Format = Format::Text(1..=LockKey::MAX_BYTES, PRINTABLE);

    fn parse(text: &str) -> Result<Self, String> {
        Ok(Self(text.to_owned()))
    }
}

impl StringOption for FencingToken {
    const FORMAT: Format = Format::Integer(1..=Ballot::MAX);

    fn parse(text: &str) -> Result<Self, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }
}

impl StringOption for Mode {
    const FORMAT: Format = Format::OneOf(&["exclusive", "shared"]);

    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "exclusive" => Ok(Self::Exclusive),
            "shared" => Ok(Self::Shared),
            _ => {
                let given = excerpt(text);
                Err(format!(
                    "{given:?} is not allowed; a mode is exclusive or shared"
                ))
            }
        }
    }
}

impl StringOption for SlotLimit {
    const FORMAT: Format = Format::Integer(1..=Mode::MAX_HOLDERS as u64);

    fn parse(text: &str) -> Result<Self, String> {
        parse_limit(text, Mode::MAX_HOLDERS).map(Self)
    }
}

impl StringOption for PageLimit {
    const FORMAT: Format = Format::Integer(1..=Self::MAX as u64);

    fn parse(text: &str) -> Result<Self, String> {
        parse_limit(text, Self::MAX).map(Self)
    }
}

fn parse_limit(text: &str, max: u16) -> Result<u16, String> {
    let limit = text.parse().ok().filter(|limit| (1..=max).contains(limit));
    limit.ok_or_else(|| {
        let given = excerpt(text);
        format!("{given:?} is not allowed; a limit is an integer from 1 to {max}")
    })
}

impl StringOption for Flag {
    const FORMAT: Format = Format::Boolean;

    fn parse(text: &str) -> Result<Self, String> {
        // Python sends `True`, and PHP sends `1`.
        match &*text.to_ascii_lowercase() {
            "true" | "1" => Ok(Self(true)),
            "false" | "0" => Ok(Self(false)),
            _ => Err(format!(
                "{:?} is not allowed; write true or false",
                excerpt(text)
            )),
        }
    }
}

/// Implements `Deserialize` and the OpenAPI schema for the given option types.
macro_rules! string_options {
    ($($option:ty),*) => {$(
        impl<'de> Deserialize<'de> for $option {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(StringVisitor(PhantomData))
            }
        }

        impl PartialSchema for $option {
            fn schema() -> RefOr<Schema> {
                <Self as StringOption>::FORMAT.into()
            }
        }

        impl ToSchema for $option {}
    )*};
}

string_options!(
    Timespan,
    LeaseId,
    OwnerLabel,
    KeyText,
    FencingToken,
    Mode,
    SlotLimit,
    PageLimit,
    Flag
);

impl From<Format> for RefOr<Schema> {
    fn from(format: Format) -> Self {
        let schema = ObjectBuilder::new();
        match format {
            Format::Text(length, pattern) => schema
                .schema_type(Type::String)
                .min_length(Some(*length.start()))
                .max_length(Some(*length.end()))
                .pattern(Some(pattern)),
            Format::Integer(range) => schema
                .schema_type(Type::Integer)
                .format(Some(SchemaFormat::KnownFormat(KnownFormat::Int64)))
                .minimum(Some(*range.start()))
                .maximum(Some(*range.end())),
            Format::OneOf(texts) => schema
                .schema_type(Type::String)
                .enum_values(Some(texts.iter().copied())),
            Format::Boolean => schema.schema_type(Type::Boolean),
        }
        .into()
    }
}

struct StringVisitor<T>(PhantomData<T>);

impl<T: StringOption> Visitor<'_> for StringVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match T::FORMAT {
            Format::Text(..) | Format::OneOf(_) => f.write_str("a string"),
            Format::Boolean => f.write_str("true or false"),
            Format::Integer(range) => {
                write!(f, "an integer from {} to {}", range.start(), range.end())
            }
        }
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        T::parse(text).map_err(E::custom)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<T, E> {
        match T::FORMAT {
            Format::Boolean => self.visit_str(&value.to_string()),
            _ => Err(E::custom(
                "it must be a string in the body, not true or false",
            )),
        }
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<T, E> {
        self.visit_number(number)
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<T, E> {
        self.visit_number(number)
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<T, E> {
        self.visit_number(number)
    }
}

impl<T: StringOption> StringVisitor<T> {
    fn visit_number<E: Error>(self, number: impl fmt::Display) -> Result<T, E> {
        match T::FORMAT {
            Format::Integer(_) => self.visit_str(&number.to_string()),
            // The error does not echo the number, because it could be a lease id.
            _ => Err(E::custom(format!(
                "it must be a string in the body, not a number{}",
                T::NUMBER_ADVICE
            ))),
        }
    }
}

impl PartialSchema for Metadata {
    fn schema() -> RefOr<Schema> {
        let texts = ObjectBuilder::new().schema_type(Type::String);
        let object = ObjectBuilder::new().additional_properties(Some(texts));
        object.examples([json!({"job": "42"})]).into()
    }
}

impl ToSchema for Metadata {}

impl<'de> Deserialize<'de> for Metadata {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let values = BTreeMap::<String, Value>::deserialize(deserializer);
        let texts = values.ok().and_then(|values| {
            let text = |(name, value)| match value {
                Value::String(text) => Some((name, text)),
                Value::Number(_) | Value::Bool(_) => Some((name, value.to_string())),
                _ => None,
            };
            values
                .into_iter()
                .map(text)
                .collect::<Option<BTreeMap<_, _>>>()
        });
        let texts = texts.ok_or_else(|| {
            D::Error::custom("it must be an object of strings, such as {\"job\":\"42\"}, or metadata[job]=42 in the query")
        })?;
        Self::new(texts).map_err(D::Error::custom)
    }
}

/// The keys of several locks, as the client sent them.
#[derive(Clone)]
pub(crate) struct Keys(Vec<KeyText>);

impl PartialSchema for Keys {
    fn schema() -> RefOr<Schema> {
        let keys = ArrayBuilder::new().items(KeyText::schema());
        keys.min_items(Some(1))
            .max_items(Some(Locks::MAX_MEMBERS))
            .into()
    }
}

impl ToSchema for Keys {}

impl<'de> Deserialize<'de> for Keys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let keys = Vec::deserialize(deserializer)?;
        let max = Locks::MAX_MEMBERS;
        if !(1..=max).contains(&keys.len()) {
            let mut text = format!("{} are given; 1 to {max} are allowed", keys.len());
            if keys.len() > max {
                text += ", so sort the keys and take them as several sets in that order";
            }
            return Err(D::Error::custom(text));
        }
        Ok(Self(keys))
    }
}

impl Keys {
    /// Converts the keys into a set of locks. Fails if a key is invalid or given twice.
    pub(crate) fn locks(&self, names: &NameRule) -> Result<Locks, Problem> {
        let mut keys = Vec::new();
        for KeyText(text) in &self.0 {
            let given = excerpt(text);
            let key = names.key(text);
            let key = key.map_err(|error| Problem::no_lock(&format!("keys: {given:?}"), error))?;
            if keys.contains(&key) {
                return Err(Problem::invalid(format!(
                    "keys: {given:?} is given twice; give it once."
                )));
            }
            keys.push(key);
        }
        Ok(Locks::of_set(keys))
    }
}
