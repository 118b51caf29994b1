//! Keeps the cache current while a commit writes to the database.
//!
//! 1. Before the write, the commit logs its keys as pending, and ends the validity of the runs that cover them.
//! 2. The commit writes.
//! 3. The commit logs the sequence number that the database has reached, and patches those runs.

use std::ops::Range;

use crate::map_key::{KeyHead, MapKey};
use crate::run_map::{Change, Writer};
use crate::write_log::WriteLog;
use crate::{KeySpace, RangeCache};

/// More keys of one space are logged as one range, so that they do not displace all other writes.
const LOGGED_KEYS_MAX: usize = 32;

/// The changes of one commit.
#[derive(Default)]
pub struct Writes<'a> {
    pub spaces: Vec<SpaceWrites<'a>>,
    /// A range of prefixes whose spaces may change in any way.
    pub dropped_spaces: Option<Range<&'a [u8]>>,
}

/// Changes of one commit to one key space.
pub struct SpaceWrites<'a> {
    space: KeySpace,
    changes: Vec<(&'a [u8], Change<'a>)>,
    /// A range that contains all written keys, unless `changes` lists them.
    dropped: Option<Range<&'a [u8]>>,
    /// The numbers of the writes in the shard's log.
    logged: Range<usize>,
}

impl<'a> SpaceWrites<'a> {
    /// Describes writes to ascending keys. A value of `None` deletes its key.
    pub fn of_keys(
        space: KeySpace,
        writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Self {
        let changes = writes.map(|(key, value)| (key, value.map_or(Change::Delete, Change::Put)));
        Self {
            space,
            changes: changes.collect(),
            dropped: None,
            logged: 0..0,
        }
    }

    /// Describes unknown writes in a range.
    #[must_use]
    pub const fn of_range(space: KeySpace, keys: Range<&'a [u8]>) -> Self {
        Self {
            space,
            changes: Vec::new(),
            dropped: Some(keys),
            logged: 0..0,
        }
    }

    fn log(&self, log: &mut WriteLog) -> Range<usize> {
        let span = |first, last| KeyHead::new(first)..=KeyHead::new(last);
        let space = Some(self.space.hash);
        match (&self.dropped, &self.changes[..]) {
            (Some(keys), _) => log.begin(space, [span(keys.start, keys.end)]),
            (_, all @ [(first, _), .., (last, _)]) if all.len() > LOGGED_KEYS_MAX => {
                log.begin(space, [span(first, last)])
            }
            (_, all) => log.begin(space, all.iter().map(|(key, _)| span(key, key))),
        }
    }
}

impl RangeCache {
    /// Runs `write`, which must make the changes that `writes` describes. `sequence` returns the sequence number that a new
    /// snapshot would have. It cannot be predicted, because other threads commit too.
    pub fn commit<E>(
        &self,
        mut writes: Writes<'_>,
        sequence: impl Fn() -> u64,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let before = sequence();
        let mut logged_everywhere = Vec::new();
        if let Some(prefixes) = &writes.dropped_spaces {
            for shard in &self.shards {
                let mut shard = shard.write();
                logged_everywhere.push(shard.log.begin(None, [WriteLog::ALL_KEYS]));
                let prefixes = MapKey::new(prefixes.start)..MapKey::new(prefixes.end);
                self.remove_spaces(&mut shard, prefixes);
            }
        }
        for own in &mut writes.spaces {
            self.begin_write(own, before);
        }
        let result = write();
        let after = sequence();
        for own in &writes.spaces {
            self.finish_write(own, result.is_ok(), after);
        }
        for (shard, logged) in self.shards.iter().zip(logged_everywhere) {
            shard.write().log.finish(logged, after);
        }
        self.evict();
        result
    }

    fn begin_write(&self, writes: &mut SpaceWrites<'_>, sequence: u64) {
        let mut shard = self.shards[writes.space.shard()].write();
        writes.logged = writes.log(&mut shard.log);
        self.update(&mut shard, &writes.space.prefix, |runs| {
            if let Some(keys) = &writes.dropped {
                runs.remove_range(keys.clone());
            }
            if runs.bytes() > 0 {
                let (id, valid_until) = (writes.logged.start, sequence);
                let writer = Writer { id, valid_until };
                (writes.changes.iter()).for_each(|(key, _)| runs.begin_write(key, writer));
            }
        });
    }

    fn finish_write(&self, writes: &SpaceWrites<'_>, is_written: bool, sequence: u64) {
        let mut shard = self.shards[writes.space.shard()].write();
        shard.log.finish(writes.logged.clone(), sequence);
        self.update(&mut shard, &writes.space.prefix, |runs| {
            if !is_written {
                (writes.changes.iter()).for_each(|(key, _)| runs.remove_at(key));
            } else if runs.bytes() > 0 {
                runs.finish_write(&writes.changes, writes.logged.start, sequence);
            }
        });
    }
}
