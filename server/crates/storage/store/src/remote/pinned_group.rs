//! Serves the remote reads of another node.

use std::ops::Range;

use bytes::Bytes;
use kalam_model::{GroupLayout, RaftGroup, versioned_msgpack};

use super::{Page, RemoteRead};
use crate::Snapshot;
use crate::db::{Family, Reader as _};
use crate::error::Error;
use crate::replicated_keys::{Parts, key_owner};

/// A snapshot that shows only the keys of one user group.
pub struct PinnedGroup {
    snapshot: Snapshot,
    layout: GroupLayout,
    group: RaftGroup,
    parts: Option<Parts>,
}

impl PinnedGroup {
    pub const fn new(snapshot: Snapshot, layout: GroupLayout, group: RaftGroup) -> Self {
        Self {
            snapshot,
            layout,
            group,
            parts: None,
        }
    }

    /// Serves one request. Blocks.
    pub fn read(&mut self, request: RemoteRead) -> Result<Page, Error> {
        let mut page = Page::default();
        match request {
            RemoteRead::Get { family, keys } => {
                for key in keys {
                    if let Some(value) = self.snapshot.get(family, &key)?
                        && self.owns(family, &key, &value)?
                    {
                        page.entries.push((key, value.into()));
                    }
                }
            }
            RemoteRead::Scan {
                family,
                range,
                is_reverse,
                bytes_max,
            } => return self.scan(family, &range, is_reverse, bytes_max),
            RemoteRead::Usage(request) => {
                let usage = versioned_msgpack::encode(&request.measure(&self.snapshot)?);
                page.entries.push((Bytes::new(), usage.into()));
            }
            RemoteRead::NextPart => {
                let parts = match &mut self.parts {
                    Some(parts) => parts,
                    None => self
                        .parts
                        .insert(Parts::new(self.snapshot.clone(), self.group)?),
                };
                page.entries.extend(
                    parts
                        .next()
                        .transpose()?
                        .map(|part| (Bytes::new(), part.into())),
                );
            }
        }
        Ok(page)
    }

    fn scan(
        &self,
        family: Family,
        range: &Range<Bytes>,
        is_reverse: bool,
        bytes_max: usize,
    ) -> Result<Page, Error> {
        let (mut page, mut bytes) = (Page::default(), 0);
        let mut cursor = self.snapshot.cursor(family, &range.start..&range.end);
        if is_reverse {
            cursor.seek_back(&range.end);
        } else {
            cursor.seek(&range.start);
        }
        while let Some((key, value)) = cursor.item()? {
            if bytes >= bytes_max {
                page.has_more = true;
                break;
            }
            if self.owns(family, key, value)? {
                bytes += key.len() + value.len();
                page.entries
                    .push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
            }
            if is_reverse {
                cursor.previous();
            } else if let Some(next) =
                key_owner::skip_to_group(self.layout, self.group, family, key)
            {
                cursor.seek(&next);
            } else {
                cursor.next();
            }
        }
        Ok(page)
    }

    fn owns(&self, family: Family, key: &[u8], value: &[u8]) -> Result<bool, Error> {
        Ok(key_owner::of_record(self.layout, family, key, value)? == self.group)
    }
}
