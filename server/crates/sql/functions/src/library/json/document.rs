//! Reads JSON one level at a time, and rewrites it in another layout.
//!
//! Values are slices of the original text, so numbers keep their exact digits.

use std::borrow::Cow;
use std::cmp::Ordering;

use kalam_link_core::DataType;

use super::build::append_json_string;
use crate::cast::invalid;
use crate::error::Error;
use crate::json_operators::{replace_unpaired_surrogates, unquote};
use crate::library::{Call, Datum};

/// The maximum nesting depth that a recursive function descends into. Each level reads its text again.
pub(super) const DEPTH_MAX: usize = 128;

/// The cost of each level below [`DEPTH_MAX`] in a walk. Charging it limits the memory of the walk's stack.
const LEVEL_COST: usize = 192;

/// The time that one member or element takes, relative to scanning one byte. Charging it also limits their memory.
const ITEM_COST: usize = 48;

/// The key of an object's member, with its escapes resolved, and the member's value.
pub(super) type Member<'j> = (Cow<'j, str>, &'j str);

/// The top level of a JSON value.
pub(super) enum Level<'j> {
    /// The members in their original order, including duplicate keys.
    Object(Vec<Member<'j>>),
    Array(Vec<&'j str>),
    /// A string, with its escapes resolved.
    String(Cow<'j, str>),
    /// A number, `true`, `false` or `null`.
    Literal(&'j str),
}

impl<'j> Level<'j> {
    /// Reads valid JSON that is `depth` levels below the top of its document.
    pub fn read(call: &Call<'_>, json: &'j str, depth: usize) -> Result<Self, Error> {
        descend(call, json, depth)?;
        let containers = Vec::new();
        Document { json, containers }.level(call, json)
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

fn descend(call: &Call<'_>, json: &str, depth: usize) -> Result<(), Error> {
    if depth > DEPTH_MAX {
        return Err(Error::argument(format!(
            "{}() reads JSON that is nested at most {DEPTH_MAX} levels deep",
            call.function.name()
        )));
    }
    call.spend(json.len())
}

/// Valid JSON with the positions of its brackets, so that reading a level skips the levels below it.
struct Document<'j> {
    json: &'j str,
    /// The start and the end of each array and object, ordered by their start. A value is far smaller than 4 GiB. The list
    /// is empty if only the top level is read.
    containers: Vec<(u32, u32)>,
}

impl<'j> Document<'j> {
    fn index(json: &'j str) -> Self {
        let (mut containers, mut open, mut at) = (Vec::new(), Vec::new(), 0);
        while let Some(byte) = json.as_bytes().get(at) {
            match byte {
                b'"' => at += string_length(&json[at..]) - 1,
                b'[' | b'{' => {
                    open.push(containers.len() as u32);
                    containers.push((at as u32, json.len() as u32));
                }
                b']' | b'}' => {
                    if let Some(index) = open.pop() {
                        containers[index as usize].1 = at as u32 + 1;
                    }
                }
                _ => {}
            }
            at += 1;
        }
        Self { json, containers }
    }

    /// Reads the top level of `value`, which is a slice of the document.
    fn level(&self, call: &Call<'_>, value: &'j str) -> Result<Level<'j>, Error> {
        let unquote = |text: &'j str| unquote(text).map_err(|_| invalid(text, DataType::Json));
        let mut rest = value.get(1..).unwrap_or_default();
        let mut next = || self.next_item(&mut rest);
        Ok(match value.as_bytes().first() {
            Some(b'[') => {
                let items =
                    std::iter::from_fn(next).map(|item| call.spend(ITEM_COST).map(|()| item));
                Level::Array(items.collect::<Result<_, _>>()?)
            }
            Some(b'{') => {
                let mut members = Vec::with_capacity(4);
                while let (Some(key), Some(value)) = (next(), next()) {
                    call.spend(ITEM_COST)?;
                    members.push((unquote(key)?, value));
                }
                Level::Object(members)
            }
            Some(b'"') => Level::String(unquote(value)?),
            _ => Level::Literal(value),
        })
    }

    /// Takes the next key or value from the rest of a container.
    fn next_item(&self, rest: &mut &'j str) -> Option<&'j str> {
        let is_separator = |byte| matches!(byte, b',' | b':' | b' ' | b'\n' | b'\r' | b'\t');
        let text = &rest[rest.bytes().position(|byte| !is_separator(byte))?..];
        let length = match text.as_bytes().first()? {
            b']' | b'}' => return None,
            b'[' | b'{' if self.containers.is_empty() => container_length(text),
            b'[' | b'{' => {
                let start = (text.as_ptr().addr() - self.json.as_ptr().addr()) as u32;
                let index = self.containers.partition_point(|(other, _)| *other < start);
                (self.containers.get(index)?.1 - start) as usize
            }
            b'"' => string_length(text),
            _ => (text.bytes()).position(|byte| matches!(byte, b',' | b']' | b'}'))?,
        };
        let (item, after) = text.split_at_checked(length)?;
        *rest = after;
        Some(item.trim_ascii_end())
    }
}

/// Returns the length of the array or object at the start of `json`.
fn container_length(json: &str) -> usize {
    let (mut depth, mut at) = (1_usize, 1);
    while let Some(byte) = json.as_bytes().get(at).filter(|_| depth > 0) {
        match byte {
            b'"' => at += string_length(&json[at..]) - 1,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
    at.min(json.len())
}

/// Returns the length of the string at the start of `json`, including its quotes.
fn string_length(json: &str) -> usize {
    let (bytes, mut at) = (json.as_bytes(), 1);
    while let Some(next) = (bytes.get(at..)).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += next + 1;
        if bytes[at - 1] == b'"' {
            return at;
        }
        at += 1;
    }
    json.len() + 1
}

/// Visits the string values of a document, without its keys.
pub(in crate::library) fn for_each_string(
    call: &Call<'_>,
    json: &str,
    mut visit: impl FnMut(&str),
) -> Result<(), Error> {
    walk(call, json, |step, _| {
        if let Step::Value(Level::String(text)) = step {
            visit(text);
        }
        Ok(())
    })
}

/// A step of [`walk`].
pub(super) enum Step<'s, 'j> {
    /// A scalar or the start of a container. The visitor may reorder or remove a container's items.
    Value(&'s mut Level<'j>),
    /// The start of an element, or of a member with its key.
    Item { index: usize, key: Option<&'s str> },
    /// The end of a container, with its closing bracket.
    End(char),
}

/// Visits a document in the order of its text, and passes the depth of each step. It does not recurse, so that it can
/// read whatever a write has accepted.
pub(super) fn walk<'j>(
    call: &Call<'_>,
    json: &'j str,
    mut visit: impl FnMut(Step<'_, 'j>, usize) -> Result<(), Error>,
) -> Result<(), Error> {
    let document = Document::index(json);
    let (mut open, mut pending) = (Vec::<(Level<'j>, usize)>::new(), Some(json));
    loop {
        if let Some(value) = pending {
            if open.is_empty() {
                descend(call, value, open.len())?;
            } else if open.len() > DEPTH_MAX {
                call.spend(LEVEL_COST)?;
            }
            let mut level = document.level(call, value)?;
            visit(Step::Value(&mut level), open.len())?;
            open.push((level, 0));
        }
        let depth = open.len();
        let Some((level, index)) = open.last_mut() else {
            return Ok(());
        };
        let index = std::mem::replace(index, *index + 1);
        let (item, bracket) = match &*level {
            Level::Object(members) => (
                members
                    .get(index)
                    .map(|(key, value)| (Some(&**key), *value)),
                Some('}'),
            ),
            Level::Array(items) => (items.get(index).map(|value| (None, *value)), Some(']')),
            Level::String(_) | Level::Literal(_) => (None, None),
        };
        pending = item.map(|(_, value)| value);
        match (item, bracket) {
            (Some((key, _)), _) => visit(Step::Item { index, key }, depth)?,
            (None, Some(bracket)) => visit(Step::End(bracket), depth - 1)?,
            (None, None) => {}
        }
        if pending.is_none() {
            open.pop();
        }
    }
}

/// Sorts members as `jsonb` does. Of duplicate keys, the last one is kept.
pub(super) fn sort_members(members: &mut Vec<Member<'_>>) {
    if !members.is_sorted_by(|(a, _), (b, _)| key_order(a, b).is_lt()) {
        members.reverse();
        members.sort_by(|(a, _), (b, _)| key_order(a, b));
        members.dedup_by(|(a, _), (b, _)| a == b);
    }
}

/// Compares keys as `jsonb` does, shorter keys first.
pub(super) fn key_order(a: &str, b: &str) -> Ordering {
    a.len().cmp(&b.len()).then_with(|| a.cmp(b))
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
        layout,
        nulls,
        text: String::with_capacity(json.len()),
    };
    walk(call, &replace_unpaired_surrogates(json), |step, depth| {
        writer.write(step, depth);
        call.check_size(writer.text.len())
    })?;
    Ok(writer.text)
}

/// The state of rewriting one document.
struct Writer {
    layout: Layout,
    nulls: Nulls,
    text: String,
}

impl Writer {
    fn write(&mut self, step: Step<'_, '_>, depth: usize) {
        let is_compact = self.layout == Layout::Compact;
        match step {
            Step::Value(Level::Object(members)) => {
                if !is_compact {
                    sort_members(members);
                }
                members.retain(|(_, value)| self.nulls == Nulls::Keep || *value != "null");
                self.text.push('{');
            }
            Step::Value(Level::Array(_)) => self.text.push('['),
            Step::Value(Level::String(text)) => append_json_string(text, &mut self.text),
            Step::Value(Level::Literal(literal)) => self.text.push_str(literal),
            Step::Item { index, key } => {
                self.start_item(index, depth);
                if let Some(key) = key {
                    append_json_string(key, &mut self.text);
                    self.text.push_str(if is_compact { ":" } else { ": " });
                }
            }
            Step::End(bracket) => {
                self.start_item(0, depth);
                self.text.push(bracket);
            }
        }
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
                self.text.push_str(&"    ".repeat(depth));
            }
            Layout::Jsonb | Layout::Compact => {}
        }
    }
}
