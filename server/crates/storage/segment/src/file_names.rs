//! Directory and file names in a storage. Any user or table name maps to a distinct directory inside the storage, even
//! on a case-insensitive file system.

use aws_lc_rs::digest::{SHA256, digest};
use kalam_model::{PathTemplates, Scope, SeqId, StorageLocation, TableId, UploadId};

use crate::error::Error;

/// The name of the manifest in each slice's directory.
pub const MANIFEST: &str = "manifest.json";

/// The directory in which replaced files await deletion, so that a slice's directory contains each row only once. No
/// slice's directory starts with a dot.
pub const REPLACED: &str = ".replaced";

/// The directory that holds the backups in a storage.
pub const BACKUPS: &str = ".backups";

/// The suffix of a file that is still being written.
pub const UNFINISHED: &str = ".tmp";

/// The subdirectory of a slice's directory that holds uploaded files.
pub const UPLOADS: &str = "files";

const NAMESPACE: &str = "{namespace}";
const TABLE: &str = "{tableName}";
const USER: &str = "{userId}";

/// File systems limit names to 255 bytes. A name above this limit is truncated and gets a hash suffix.
const NAME_BYTES_MAX: usize = 200;
const NAME_BYTES_KEPT: usize = 150;

const TEMPLATE_BYTES_MAX: usize = 200;

/// Returns the file name of a segment.
#[must_use]
pub fn file(name: SeqId) -> String {
    format!("batch-{}.parquet", name.0)
}

/// Returns the path of a segment's file within its storage.
#[must_use]
pub fn path(location: &StorageLocation, name: SeqId) -> String {
    format!("{}/{}", location.folder, file(name))
}

/// Returns the path of an uploaded file within its storage.
#[must_use]
pub fn upload(location: &StorageLocation, id: UploadId) -> String {
    format!("{}/{UPLOADS}/{}", location.folder, id.0)
}

/// Returns the id of the finished or unfinished upload with this file name.
#[must_use]
pub fn upload_of(file: &str) -> Option<UploadId> {
    let digits = file.strip_suffix(UNFINISHED).unwrap_or(file);
    digits.parse().ok().map(UploadId)
}

/// Returns the path to which a file is moved when it is replaced.
#[must_use]
pub fn replaced(path: &str) -> String {
    format!("{REPLACED}/{path}")
}

/// Returns the name of the segment that a file name or path refers to.
#[must_use]
pub fn segment_of(path: &str) -> Option<SeqId> {
    let last = path.rsplit('/').next()?;
    let digits = last.strip_prefix("batch-")?.strip_suffix(".parquet")?;
    digits
        .parse()
        .ok()
        .map(SeqId)
        .filter(|name| file(*name) == last)
}

/// Returns the file name of the manifest increment of a size class.
#[must_use]
pub fn increment(class: u32) -> String {
    format!("dead-seqs-{class}.json")
}

/// Returns the size class of the manifest increment with this file name.
#[must_use]
pub fn increment_of(file: &str) -> Option<u32> {
    let digits = file.strip_prefix("dead-seqs-")?.strip_suffix(".json")?;
    let class = digits.parse().ok()?;
    (increment(class) == file).then_some(class)
}

/// Returns the directory of a slice. No component ends with a dot, because Azure removes trailing dots.
#[must_use]
pub fn directory(templates: &PathTemplates, table: &TableId, scope: &Scope) -> String {
    let path = expand_template(templates, table, scope);
    let names = path.split('/').map(|name| match name.strip_suffix('.') {
        Some(start) => shortened(&format!("{start}%2E")),
        None => shortened(name),
    });
    names.collect::<Vec<_>>().join("/")
}

/// Returns the directory that older versions used for a slice. A slice that has files there keeps using it.
#[must_use]
pub fn directory_with_trailing_dots(
    templates: &PathTemplates,
    table: &TableId,
    scope: &Scope,
) -> String {
    let path = expand_template(templates, table, scope);
    path.split('/').map(shortened).collect::<Vec<_>>().join("/")
}

fn expand_template(templates: &PathTemplates, table: &TableId, scope: &Scope) -> String {
    let template = match scope {
        Scope::Shared => templates.shared.clone(),
        Scope::User(user) => templates.user.replace(USER, &escaped(user.as_str())),
    };
    template
        .replace(NAMESPACE, &escaped(table.namespace.as_str()))
        .replace(TABLE, &escaped(&table.name))
}

fn is_plain(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b'-' | b'@' | b'+')
}

/// Percent-encodes a name. A template may put a user's directory next to files, so a name that looks like one of those
/// files has its dots escaped too.
fn escaped(name: &str) -> String {
    let is_like_a_file = [".json", ".parquet", ".lease", ".check", UNFINISHED]
        .iter()
        .any(|end| name.ends_with(end));
    let mut text = String::with_capacity(name.len());
    for (index, byte) in name.bytes().enumerate() {
        if is_plain(byte) && !(byte == b'.' && (index == 0 || is_like_a_file)) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

fn shortened(name: &str) -> String {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_owned();
    }
    let hash = digest(&SHA256, name.as_bytes());
    let first = hash.as_ref().first_chunk().expect("the hash has 32 bytes");
    format!(
        "{}~{:016x}",
        &name[..NAME_BYTES_KEPT],
        u64::from_be_bytes(*first)
    )
}

/// Returns whether `path` is a relative path of plain names that cannot leave its parent directory.
pub(crate) fn is_plain_path(path: &str) -> bool {
    path.split('/').all(|name| {
        !name.is_empty()
            && !name.starts_with('.')
            && name.bytes().all(|byte| is_plain(byte) || byte == b'=')
    })
}

/// Rejects templates that lack a placeholder needed to keep slices apart, or that contain anything but plain names.
pub(crate) fn check_templates(templates: &PathTemplates) -> Result<(), Error> {
    check_template(
        "SHARED_TABLES_TEMPLATE",
        &templates.shared,
        &[NAMESPACE, TABLE],
    )?;
    check_template(
        "USER_TABLES_TEMPLATE",
        &templates.user,
        &[NAMESPACE, TABLE, USER],
    )
}

fn check_template(clause: &str, template: &str, parts: &[&str]) -> Result<(), Error> {
    let filled = parts.iter().fold(template.to_owned(), |text, part| {
        text.replacen(part, "x", 1)
    });
    let has_parts = parts.iter().all(|part| template.contains(part));
    if has_parts && is_plain_path(&filled) && template.len() <= TEMPLATE_BYTES_MAX {
        return Ok(());
    }
    Err(Error::definition(format!(
        "{clause} must be a relative path of up to {TEMPLATE_BYTES_MAX} bytes that contains each of {} once, and otherwise only a-z 0-9 . _ - @ + =",
        parts.join(", ")
    )))
}

#[cfg(test)]
mod tests {
    use kalam_model::{Namespace, UserId};

    use super::*;

    fn directory_of(user: &str) -> String {
        let table = TableId::new(Namespace::new("chat").unwrap(), "messages").unwrap();
        directory(
            &PathTemplates::default(),
            &table,
            &Scope::User(UserId::new(user).unwrap()),
        )
    }

    #[test]
    fn directories_are_distinct_and_stay_inside_the_storage() {
        for (user, name) in [
            ("ann+x@example.org", "ann+x@example.org"),
            ("Ann", "%41nn"),
            ("%41nn", "%2541nn"),
            (".replaced", "%2Ereplaced"),
            ("ann.", "ann%2E"),
            ("ann..", "ann.%2E"),
            ("manifest.json", "manifest%2Ejson"),
            ("{namespace}", "%7Bnamespace%7D"),
        ] {
            assert_eq!(directory_of(user), format!("user/{name}/chat.messages"));
        }
        assert_eq!(escaped("../x"), "%2E.%2Fx");
        let long = |end: &str| directory_of(&format!("{}{end}", "ü".repeat(60)));
        assert_ne!(long("a"), long("b"));
        assert!(
            long("a")
                .split('/')
                .all(|name| name.len() <= NAME_BYTES_MAX)
        );
    }

    #[test]
    fn a_template_needs_all_placeholders_and_cannot_leave_the_storage() {
        let check = |user: &str| {
            check_templates(&PathTemplates {
                user: user.to_owned(),
                ..PathTemplates::default()
            })
        };
        check("{namespace}/{tableName}/user={userId}").unwrap();
        for start in [
            "",
            "../{userId}/",
            "/{userId}/",
            "{userId}//",
            "{userId}/{shard}/",
            ".replaced/{userId}/",
        ] {
            assert!(
                check(&format!("{start}{NAMESPACE}/{TABLE}")).is_err(),
                "{start}"
            );
        }
    }
}
