//! Merges the keys of remote groups into a cursor. A group is asked only when its next key could be the cursor's next key.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use kalam_model::RaftGroup;

use super::{RemoteRead, RemoteView};
use crate::db::Family;
use crate::error::Error;
use crate::hot_tier::Direction;
use crate::key_encoding::joined;
use crate::replicated_keys::key_owner;
use crate::snapshot::Item;

/// The size of the first page after a seek. It grows with each page, because most cursors read few keys.
const PAGE_BYTES_MIN: usize = 4 << 10;
const PAGE_BYTES_MAX: usize = 1 << 20;

/// The position of a cursor in each remote group that may own keys in its range.
pub(crate) struct RemoteCursors {
    view: Arc<RemoteView>,
    family: Family,
    bounds: Range<Bytes>,
    direction: Direction,
    groups: Vec<GroupCursor>,
    /// In a forward scan, the least key from which the pages are still complete. A seek to a later key keeps them.
    complete_from: Option<Vec<u8>>,
    /// The index of the group that has the current item, unless that item is local.
    current: Option<usize>,
    failure: Option<String>,
}

/// The position of a cursor in one group.
#[derive(Default)]
struct GroupCursor {
    group: RaftGroup,
    /// The fetched entries that the cursor has not passed, nearest first.
    page: VecDeque<(Bytes, Bytes)>,
    unfetched: Range<Bytes>,
    page_bytes: usize,
}

impl RemoteCursors {
    /// Returns `None` if all keys of the range are local.
    pub fn new(view: &Arc<RemoteView>, family: Family, range: &Range<&[u8]>) -> Option<Box<Self>> {
        let groups = view.groups_in(family, range);
        (!groups.is_empty()).then(|| {
            Box::new(Self {
                view: Arc::clone(view),
                family,
                bounds: Bytes::copy_from_slice(range.start)..Bytes::copy_from_slice(range.end),
                direction: Direction::Forward,
                groups: groups
                    .into_iter()
                    .map(|group| GroupCursor {
                        group,
                        ..GroupCursor::default()
                    })
                    .collect(),
                complete_from: None,
                current: None,
                failure: None,
            })
        })
    }

    /// Returns whether a local item is part of a replica that this node does not serve.
    pub fn hides(&self, (key, value): Item<'_>) -> bool {
        // A damaged record stays visible, so that its reader reports it.
        self.view.owns(self.family, key, value).unwrap_or(false)
    }

    /// Returns the current item, or `None` if it is local.
    pub fn item(&self) -> Result<Option<Item<'_>>, Error> {
        if let Some(reason) = &self.failure {
            return Err(Error::Remote(reason.clone()));
        }
        Ok(self
            .current
            .and_then(|index| self.groups[index].page.front())
            .map(|(key, value)| (&key[..], &value[..])))
    }

    /// Moves every group to `key`. Call [`settle`](Self::settle) afterwards.
    pub fn seek(&mut self, direction: Direction, key: &[u8]) {
        let is_forward = direction == Direction::Forward;
        let keeps_pages = is_forward
            && self
                .complete_from
                .as_deref()
                .is_some_and(|from| from <= key);
        (self.direction, self.complete_from) = (direction, is_forward.then(|| key.to_vec()));
        for cursor in &mut self.groups {
            if keeps_pages {
                cursor
                    .page
                    .drain(..cursor.page.partition_point(|(other, _)| &other[..] < key));
            } else {
                (cursor.page, cursor.unfetched, cursor.page_bytes) =
                    (VecDeque::new(), self.bounds.clone(), PAGE_BYTES_MIN);
            }
            let Range { start, end } = &mut cursor.unfetched;
            if !is_forward {
                *end = Bytes::from(joined(key, &[0])).min(end.clone());
            } else if &start[..] <= key {
                let skipped = key_owner::skip_to_group(
                    self.view.remote.layout,
                    cursor.group,
                    self.family,
                    key,
                );
                (*start, cursor.page_bytes) = (
                    skipped.unwrap_or_else(|| key.to_vec()).into(),
                    PAGE_BYTES_MIN,
                );
            }
        }
    }

    /// Passes the current item. Returns false if that is local. Call [`settle`](Self::settle) afterwards.
    pub fn step(&mut self) -> bool {
        let Some((key, _)) = self
            .current
            .and_then(|index| self.groups[index].page.pop_front())
        else {
            return false;
        };
        if let Some(from) = &mut self.complete_from {
            *from = joined(&key, &[0]);
        }
        true
    }

    /// Decides whether a group has a key that is nearer than the local one.
    pub fn settle(&mut self, local: Option<&[u8]>) {
        while self.failure.is_none() {
            let remote = self
                .groups
                .iter()
                .enumerate()
                .filter_map(|(index, cursor)| Some((cursor.nearest(self.direction)?, Some(index))));
            let keys = remote.chain(local.map(|key| (key, None)));
            let nearest = match self.direction {
                Direction::Forward => keys.min(),
                Direction::Reverse => keys.max(),
            };
            self.current = nearest.and_then(|(_, index)| index);
            let Some(cursor) = self
                .current
                .map(|index| &mut self.groups[index])
                .filter(|cursor| cursor.page.is_empty())
            else {
                return;
            };
            self.failure = cursor
                .fetch(&self.view, self.family, self.direction)
                .err()
                .map(|error| match error {
                    Error::Remote(reason) => reason,
                    other => other.to_string(),
                });
        }
    }
}

impl GroupCursor {
    /// Returns the next key, or a bound on it if it has not been fetched.
    fn nearest(&self, direction: Direction) -> Option<&[u8]> {
        match (self.page.front(), direction) {
            (Some((key, _)), _) => Some(key),
            _ if self.unfetched.is_empty() => None,
            (None, Direction::Forward) => Some(&self.unfetched.start),
            (None, Direction::Reverse) => Some(&self.unfetched.end),
        }
    }

    fn fetch(
        &mut self,
        view: &RemoteView,
        family: Family,
        direction: Direction,
    ) -> Result<(), Error> {
        let is_reverse = direction == Direction::Reverse;
        let page = view.read(
            self.group,
            RemoteRead::Scan {
                family,
                range: self.unfetched.clone(),
                is_reverse,
                bytes_max: self.page_bytes,
            },
        )?;
        match page.entries.last().filter(|_| page.has_more) {
            None => self.unfetched.start = self.unfetched.end.clone(),
            Some((last, _)) if is_reverse => self.unfetched.end = last.clone(),
            Some((last, _)) => self.unfetched.start = joined(last, &[0]).into(),
        }
        (self.page, self.page_bytes) = (
            page.entries.into(),
            (self.page_bytes * 4).min(PAGE_BYTES_MAX),
        );
        Ok(())
    }
}
