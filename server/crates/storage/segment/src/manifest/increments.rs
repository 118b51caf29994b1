//! Manifest increments: small files next to a manifest that list the rows which died after it was written. They keep an
//! update of one cold row from rewriting a long list of dead rows.
//!
//! Each size class has at most one increment, and two of the same class are merged into the next. The manifest absorbs
//! them all when they have grown as large as its own list. A dead row is therefore rewritten a logarithmic number of
//! times.

use std::collections::{BTreeMap, BTreeSet};

use kalam_model::{SeqId, versioned_msgpack};

use super::Manifest;
use crate::error::Error;
use crate::file_names;
use crate::storage::Storage;

/// A manifest with fewer dead rows is small enough to be rewritten.
const MANIFEST_DEAD_ROWS_MIN: usize = 1_024;

/// The lowest size class has fewer dead rows than this. The limit doubles with each further class.
const FIRST_CLASS_ROWS: usize = 128;

/// A set of dead rows, each given by the name of its segment and its own sequence number.
type DeadRows = BTreeSet<(SeqId, SeqId)>;

/// The JSON form of an increment: the sequence numbers of dead rows, by the name of the segment's file.
type Document = BTreeMap<String, Vec<SeqId>>;

impl Manifest {
    /// Makes a directory's manifest and increments equal to this manifest. `files` are the names in the directory.
    pub async fn store(
        self,
        storage: &Storage,
        directory: &str,
        files: &[String],
    ) -> Result<(), Error> {
        let path = format!("{directory}/{}", file_names::MANIFEST);
        let stored = storage.get(&path).await?;
        if let Some(added) = stored.as_ref().and_then(|json| self.dead_rows_since(json))
            && store_increments(storage, directory, files, added).await?
        {
            return Ok(());
        }
        let json = self.encode();
        if stored.is_none_or(|stored| stored != json) {
            storage.put(&path, json.into()).await?;
        }
        remove_increments(storage, directory, classes_in(files)).await
    }

    /// Removes a directory's manifest and increments.
    pub async fn remove(storage: &Storage, directory: &str, files: &[String]) -> Result<(), Error> {
        let path = format!("{directory}/{}", file_names::MANIFEST);
        storage.remove(&path).await?;
        remove_increments(storage, directory, classes_in(files)).await
    }

    /// Adds the dead rows of an increment. Those of segments that the manifest no longer lists are ignored.
    pub fn add_increment(&mut self, json: &[u8]) -> serde_json::Result<()> {
        let mut document: Document = serde_json::from_slice(json)?;
        for (segment, dead) in &mut self.segments {
            let added = document.remove(&file_names::file(segment.name));
            dead.extend(added.unwrap_or_default());
            dead.sort_unstable();
            dead.dedup();
        }
        Ok(())
    }

    /// Returns the dead rows that a stored manifest lacks. Returns `None` if it must be rewritten, because it differs in
    /// another way or is corrupt, or if rewriting it costs little more than the change.
    fn dead_rows_since(&self, json: &[u8]) -> Option<DeadRows> {
        let now = self.dead_rows();
        if now.len() < MANIFEST_DEAD_ROWS_MIN {
            return None;
        }
        let stored = Self::decode(json).ok()?;
        let before = stored.dead_rows();
        let is_extended = before.len() >= MANIFEST_DEAD_ROWS_MIN
            && now.len() < 2 * before.len()
            && before.is_subset(&now)
            && stored.without_dead_rows() == self.without_dead_rows();
        is_extended.then(|| &now - &before)
    }

    fn dead_rows(&self) -> DeadRows {
        let of_segments = self
            .segments
            .iter()
            .flat_map(|(segment, dead)| dead.iter().map(move |seq| (segment.name, *seq)));
        of_segments.collect()
    }

    /// Encodes the rest of the manifest for a comparison, in which a default of NaN must equal itself.
    fn without_dead_rows(&self) -> Vec<u8> {
        let segments = Vec::from_iter(self.segments.iter().map(|(segment, _)| segment));
        versioned_msgpack::encode(&(&self.versions, &self.scope, segments))
    }
}

/// Makes the increments list exactly `added`. Returns false without a change if an increment is corrupt, or lists a row
/// that is not in `added`, as happens after a backup was restored.
async fn store_increments(
    storage: &Storage,
    directory: &str,
    files: &[String],
    added: DeadRows,
) -> Result<bool, Error> {
    let mut stored = BTreeMap::<u32, DeadRows>::new();
    for class in classes_in(files) {
        let json = storage.get(&path_of(directory, class)).await?;
        match json.and_then(|json| decode(&json)) {
            Some(rows) if rows.is_subset(&added) => stored.insert(class, rows),
            _ => return Ok(false),
        };
    }
    let mut rows = added;
    rows.retain(|row| stored.values().all(|listed| !listed.contains(row)));
    if rows.is_empty() {
        return Ok(true);
    }
    let mut merged = Vec::new();
    while let Some((class, listed)) = stored.remove_entry(&class_of(&rows)) {
        rows.extend(listed);
        merged.push(class);
    }
    let class = class_of(&rows);
    let (path, json) = (path_of(directory, class), encode(&rows));
    storage.put(&path, json.into()).await?;
    merged.retain(|other| *other != class);
    remove_increments(storage, directory, merged).await?;
    Ok(true)
}

async fn remove_increments(
    storage: &Storage,
    directory: &str,
    classes: Vec<u32>,
) -> Result<(), Error> {
    for class in classes {
        storage.remove(&path_of(directory, class)).await?;
    }
    Ok(())
}

fn classes_in(files: &[String]) -> Vec<u32> {
    let classes = files
        .iter()
        .filter_map(|file| file_names::increment_of(file));
    classes.collect()
}

fn class_of(rows: &DeadRows) -> u32 {
    (rows.len() / FIRST_CLASS_ROWS)
        .checked_ilog2()
        .map_or(0, |doublings| doublings + 1)
}

fn path_of(directory: &str, class: u32) -> String {
    format!("{directory}/{}", file_names::increment(class))
}

fn encode(rows: &DeadRows) -> Vec<u8> {
    let mut document = Document::new();
    for (segment, seq) in rows {
        let listed = document.entry(file_names::file(*segment)).or_default();
        listed.push(*seq);
    }
    serde_json::to_vec(&document).expect("an increment is plain data")
}

fn decode(json: &[u8]) -> Option<DeadRows> {
    let mut rows = DeadRows::new();
    for (file, seqs) in serde_json::from_slice::<Document>(json).ok()? {
        let segment = file_names::segment_of(&file)?;
        rows.extend(seqs.into_iter().map(|seq| (segment, seq)));
    }
    Some(rows)
}
