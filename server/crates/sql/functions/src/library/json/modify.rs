//! Returns a JSON value with one part replaced, inserted or deleted.

use std::collections::HashSet;

use super::access::path;
use super::document::{Level, Member, jsonb, sort_members};
use crate::error::Error;
use crate::library::{Call, Datum};

/// The change to make at the end of a path.
#[derive(Clone, Copy)]
enum Edit<'j> {
    /// Replaces the value if it exists.
    Replace(&'j str),
    /// Replaces the value, or adds it.
    Set(&'j str),
    InsertBefore(&'j str),
    InsertAfter(&'j str),
    Delete,
}

pub(super) fn set<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let value = call.json(2)?;
    match call.optional(3, Call::boolean)? {
        Some(false) => edit_document(call, Edit::Replace(&value)),
        _ => edit_document(call, Edit::Set(&value)),
    }
}

pub(super) fn insert<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let value = call.json(2)?;
    match call.optional(3, Call::boolean)? {
        Some(true) => edit_document(call, Edit::InsertAfter(&value)),
        _ => edit_document(call, Edit::InsertBefore(&value)),
    }
}

pub(super) fn delete_path<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    edit_document(call, Edit::Delete)
}

/// Evaluates `json - key`, `json - index` and `json - ARRAY[keys]`. A key also removes equal strings from an array.
pub(super) fn delete<'a>(call: &Call<'a>) -> Result<Datum<'a>, Error> {
    let document = container(call)?;
    let keys: HashSet<String> = match call.arguments[1] {
        Datum::Integer(_) if document.starts_with('{') => {
            return Err(Error::argument(
                "cannot delete from a JSON object by an integer index",
            ));
        }
        Datum::Integer(index) => {
            let path = [Some(index.to_string())];
            return jsonb(call, &edited(call, &document, &path, 0, Edit::Delete)?);
        }
        Datum::Json(_) => path(call, 1)?.into_iter().flatten().collect(),
        _ => HashSet::from([call.text(1)?.to_owned()]),
    };
    let mut level = Level::read(call, &document, 0)?;
    match &mut level {
        Level::Object(members) => members.retain(|(key, _)| !keys.contains(&**key)),
        Level::Array(items) => items.retain(|item| {
            !serde_json::from_str::<String>(item).is_ok_and(|text| keys.contains(&text))
        }),
        Level::String(_) | Level::Literal(_) => {}
    }
    jsonb(call, &level.to_json())
}

/// Reads the first argument, which must be an object or an array.
fn container<'a>(call: &Call<'a>) -> Result<std::borrow::Cow<'a, str>, Error> {
    let document = call.json(0)?;
    if !document.starts_with(['{', '[']) {
        return Err(Error::argument(
            "cannot modify JSON that is not an object or an array",
        ));
    }
    Ok(document)
}

fn edit_document(call: &Call<'_>, edit: Edit<'_>) -> Result<Datum<'static>, Error> {
    let (document, path) = (container(call)?, path(call, 1)?);
    // As in PostgreSQL, the path is not checked if there is nothing to change.
    let is_empty = document[1..].trim_ascii_start().len() == 1;
    if is_empty && edit.added_value().is_none() {
        return jsonb(call, &document);
    }
    jsonb(call, &edited(call, &document, &path, 0, edit)?)
}

/// Applies `edit` at the part of `path` that starts at `depth`. Nothing changes if an earlier step does not exist.
fn edited(
    call: &Call<'_>,
    json: &str,
    path: &[Option<String>],
    depth: usize,
    edit: Edit<'_>,
) -> Result<String, Error> {
    let bad_step = |problem: &str| {
        Error::argument(format!(
            "the path element at position {} {problem}",
            depth + 1
        ))
    };
    let step = match path.get(depth) {
        None => return Ok(json.to_owned()),
        Some(step) => step.as_deref().ok_or_else(|| bad_step("is NULL"))?,
    };
    let is_last = depth + 1 == path.len();
    let child;
    let mut level = Level::read(call, json, depth)?;
    match &mut level {
        Level::Object(members) => {
            sort_members(members);
            match members.iter().position(|(key, _)| key == step) {
                found if is_last => edit_member(members, found, step, edit)?,
                Some(at) => {
                    child = edited(call, members[at].1, path, depth + 1, edit)?;
                    members[at].1 = &child;
                }
                None => {}
            }
        }
        Level::Array(items) => {
            let index: i64 = step.parse().map_err(|_| bad_step("is not an integer"))?;
            let index = index + if index < 0 { items.len() as i64 } else { 0 };
            match usize::try_from(index).ok().filter(|at| *at < items.len()) {
                Some(at) if is_last => edit_item(items, at, edit),
                Some(at) => {
                    child = edited(call, items[at], path, depth + 1, edit)?;
                    items[at] = &child;
                }
                None => {
                    let end = if index < 0 { 0 } else { items.len() };
                    let added = edit.added_value().filter(|_| is_last);
                    items.splice(end..end, added);
                }
            }
        }
        Level::String(_) | Level::Literal(_) => {}
    }
    Ok(level.to_json())
}

impl<'j> Edit<'j> {
    /// Returns the value to add if the last step of the path does not exist.
    const fn added_value(self) -> Option<&'j str> {
        match self {
            Self::Set(value) | Self::InsertBefore(value) | Self::InsertAfter(value) => Some(value),
            Self::Replace(_) | Self::Delete => None,
        }
    }
}

fn edit_member<'j>(
    members: &mut Vec<Member<'j>>,
    found: Option<usize>,
    key: &str,
    edit: Edit<'j>,
) -> Result<(), Error> {
    match (found, edit) {
        (None, _) => members.extend(
            edit.added_value()
                .map(|value| (key.to_owned().into(), value)),
        ),
        (Some(at), Edit::Replace(value) | Edit::Set(value)) => members[at].1 = value,
        (Some(at), Edit::Delete) => {
            members.remove(at);
        }
        (Some(_), Edit::InsertBefore(_) | Edit::InsertAfter(_)) => {
            return Err(Error::argument(
                "jsonb_insert() cannot replace an existing key; use jsonb_set()",
            ));
        }
    }
    Ok(())
}

fn edit_item<'j>(items: &mut Vec<&'j str>, at: usize, edit: Edit<'j>) {
    match edit {
        Edit::Replace(value) | Edit::Set(value) => items[at] = value,
        Edit::InsertBefore(value) => items.insert(at, value),
        Edit::InsertAfter(value) => items.insert(at + 1, value),
        Edit::Delete => {
            items.remove(at);
        }
    }
}
