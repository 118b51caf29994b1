//! Reads JSON one level at a time, and rewrites it in another layout.
//!
//! Values are slices of the original text, so numbers keep their exact digits.

use std::fmt;

use kalam_link_core::DataType;
use serde::Deserializer as _;
use serde::de::{Error as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::build::append_json_string;
use crate::error::Error;
use crate::eval::cast::invalid;
use crate::functions::{Call, Datum};

/// The maximum nesting depth that a function descends into. Each level reads its text again.
const DEPTH_MAX: usize = 128;

/// The time that one member or element takes, relative to scanning one byte. Charging it also limits their memory.
const ITEM_COST: usize = 48;

/// The top level of a JSON value.
pub(super) enum Level<'j> {
    /// The members in their original order, including duplicate keys.
    Object(Vec<(String, &'j str)>),
    Array(Vec<&'j str>),
    /// A string, with its escapes resolved.
    String(String),
    /// A number, `true`, `false` or `null`.
    Literal(&'j str),
}

impl<'j> Level<'j> {
    /// Reads valid JSON that is `depth` levels below the top of its document.
    pub fn read(call: &Call<'_>, json: &'j str, depth: usize) -> Result<Self, Error> {
        if depth > DEPTH_MAX {
            return Err(Error::argument(format!(
                "{}() reads JSON that is nested at most {DEPTH_MAX} levels deep",
                call.function.name()
            )));
        }
        call.spend(json.len())?;
        let mut parser = serde_json::Deserializer::from_str(json);
        let level = match json.as_bytes().first() {
            Some(b'{' | b'[' | b'"') => parser.deserialize_any(LevelVisitor(call)),
            _ => return Ok(Self::Literal(json)),
        };
        level.or_else(|_| {
            // The visitor stops early when the budget is used up, which the parser reports as an error.
            call.spend(ITEM_COST)?;
            Err(invalid(json, DataType::Json))
        })
    }

    /// Writes the level as JSON again.
    pub fn to_json(&self) -> String {
        let mut json = String::new();
        match self {
            Self::Object(members) => {
                json.push('{');
                for (index, (key, value)) in members.iter().enumerate() {
                    json.push_str(if index > 0 { "," } else { "" });
                    append_json_string(key, &mut json);
                    json.extend([":", *value]);
                }
                json.push('}');
            }
            Self::Array(items) => json.extend(["[", items.join(",").as_str(), "]"]),
            Self::String(text) => append_json_string(text, &mut json),
            Self::Literal(literal) => json.push_str(literal),
        }
        json
    }
}

/// A serde visitor that collects one level, and charges the call for each item.
struct LevelVisitor<'c, 'a>(&'c Call<'a>);

impl<'j> Visitor<'j> for LevelVisitor<'_, '_> {
    type Value = Level<'j>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object, an array or a string")
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Level::String(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'j>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element::<&RawValue>()? {
            self.0.spend(ITEM_COST).map_err(A::Error::custom)?;
            items.push(item.get());
        }
        Ok(Level::Array(items))
    }

    fn visit_map<A: MapAccess<'j>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = access.next_entry::<String, &RawValue>()? {
            self.0.spend(ITEM_COST).map_err(A::Error::custom)?;
            members.push((key, value.get()));
        }
        Ok(Level::Object(members))
    }
}

/// Sorts members as `jsonb` does, shorter keys first. Of duplicate keys, the last one is kept.
pub(super) fn sort_members(members: &mut Vec<(String, &str)>) {
    members.reverse();
    members.sort_by(|(a, _), (b, _)| a.len().cmp(&b.len()).then_with(|| a.cmp(b)));
    members.dedup_by(|(a, _), (b, _)| a == b);
}

/// The whitespace and key order of written JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    /// No whitespace, and keys in their original order.
    Compact,
    Jsonb,
    /// The layout of `jsonb_pretty`.
    Indented,
}

/// The treatment of object members whose value is `null`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Nulls {
    Keep,
    Strip,
}

/// Returns valid JSON as PostgreSQL prints it for a `jsonb`.
pub(super) fn jsonb(call: &Call<'_>, json: &str) -> Result<Datum<'static>, Error> {
    rewritten(call, json, Layout::Jsonb, Nulls::Keep).map(Datum::json)
}

pub(super) fn rewritten(
    call: &Call<'_>,
    json: &str,
    layout: Layout,
    nulls: Nulls,
) -> Result<String, Error> {
    let mut writer = Writer {
        call,
        layout,
        nulls,
        text: String::with_capacity(json.len()),
    };
    writer.value(json, 0)?;
    Ok(writer.text)
}

/// The state of rewriting one document.
struct Writer<'c, 'a> {
    call: &'c Call<'a>,
    layout: Layout,
    nulls: Nulls,
    text: String,
}

impl Writer<'_, '_> {
    fn value(&mut self, json: &str, depth: usize) -> Result<(), Error> {
        match Level::read(self.call, json, depth)? {
            Level::Object(members) => self.object(members, depth)?,
            Level::Array(items) => {
                self.text.push('[');
                for (index, item) in items.into_iter().enumerate() {
                    self.start_item(index, depth + 1);
                    self.value(item, depth + 1)?;
                }
                self.start_item(0, depth);
                self.text.push(']');
            }
            Level::String(text) => append_json_string(&text, &mut self.text),
            Level::Literal(literal) => self.text.push_str(literal),
        }
        self.call.check_size(self.text.len())
    }

    fn object(&mut self, mut members: Vec<(String, &str)>, depth: usize) -> Result<(), Error> {
        let is_compact = self.layout == Layout::Compact;
        if !is_compact {
            sort_members(&mut members);
        }
        members.retain(|(_, value)| self.nulls == Nulls::Keep || *value != "null");
        self.text.push('{');
        for (index, (key, value)) in members.into_iter().enumerate() {
            self.start_item(index, depth + 1);
            append_json_string(&key, &mut self.text);
            self.text.push_str(if is_compact { ":" } else { ": " });
            self.value(value, depth + 1)?;
        }
        self.start_item(0, depth);
        self.text.push('}');
        Ok(())
    }

    /// Writes what precedes the item at `index`. A closing bracket is preceded by the same as a first item.
    fn start_item(&mut self, index: usize, depth: usize) {
        if index > 0 {
            self.text.push(',');
        }
        match self.layout {
            Layout::Jsonb if index > 0 => self.text.push(' '),
            Layout::Indented => {
                self.text.push('\n');
                self.text.extend(std::iter::repeat_n("    ", depth));
            }
            Layout::Jsonb | Layout::Compact => {}
        }
    }
}
