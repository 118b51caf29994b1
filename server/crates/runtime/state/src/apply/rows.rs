//! Writes the rows, keys and index entries of one slice. Commands use it, and so do the overlays of open transactions.

use std::collections::BTreeMap;

use kalam_model::{
    ChangeKind, IndexDef, Mutation, PendingSegment, RaftGroup, Rejection, Row, RowKey, Segment,
    SeqId, SeqRange, TableKind, TableNumber, WriteOutcome,
};
use kalam_store::hot_tier::StoredVersion;
use kalam_store::key_encoding::KEY_BYTES_MAX;
use kalam_store::stream_table::PackWriter;
use kalam_store::{
    Batch, Layouts, Slice, cold_tier, hot_tier, presence_records, row_codec, stream_table,
};

use super::index::IndexWriter;
use super::uploads::AttachmentWriter;
use super::{ApplyError, truncate};

/// The slice that a write modifies, and the state collected while its mutations are applied.
pub(super) struct SliceWriter<'a> {
    pub layouts: &'a Layouts,
    pub number: TableNumber,
    /// The group that has the ownership records of presence rows. Nothing reads them in an overlay.
    pub group: RaftGroup,
    pub slice: &'a Slice,
    index_defs: &'a [IndexDef],
    pub indexes: IndexWriter<'a>,
    pub attachments: Option<AttachmentWriter<'a>>,
    /// Whether the current change is collected for subscribers, policies or topics. The stored bytes never depend on
    /// subscribers (I2).
    pub watched: bool,
    /// The slice's segment that is being written, if any.
    pub pending_segment: Option<&'a PendingSegment>,
    pub omits_old_rows: bool,
    pub detects_appends: bool,
    /// The segments in which the write has marked rows dead, by their last seq.
    pub touched: BTreeMap<SeqId, Segment>,
    /// An upper bound on the hot rows that the slice has gained.
    pub gained: u64,
    /// Whether a change cannot be sent to subscribers because its old row is unavailable.
    pub has_incomplete_changes: bool,
    pub is_truncated: bool,
    /// The writer of packs and a buffer for one row, if new STREAM rows are packed.
    pub packs: Option<(PackWriter<'a>, Vec<u8>)>,
}

impl<'a> SliceWriter<'a> {
    /// Creates a writer that collects no changes. `first` is the first seq of the command.
    pub fn new(
        layouts: &'a Layouts,
        slice: &'a Slice,
        indexes: &'a [IndexDef],
        first: SeqId,
    ) -> Self {
        Self {
            layouts,
            number: slice.table(),
            group: RaftGroup::MAIN,
            slice,
            index_defs: indexes,
            indexes: IndexWriter::new(layouts, indexes, slice, first),
            attachments: None,
            watched: false,
            pending_segment: None,
            omits_old_rows: false,
            detects_appends: false,
            touched: BTreeMap::new(),
            gained: 0,
            has_incomplete_changes: false,
            is_truncated: false,
            packs: None,
        }
    }

    /// Packs the new rows if this is a STREAM table. Call [`flush`](Self::flush) after the last mutation.
    pub fn pack_rows(&mut self) {
        if self.layouts.current().kind == TableKind::Stream {
            self.packs = Some((PackWriter::new(self.slice, self.ttl_seconds()), Vec::new()));
        }
    }

    /// Adds the unfinished pack to the batch.
    pub fn flush(&mut self, batch: &mut Batch) {
        if let Some((packs, _)) = &mut self.packs {
            packs.flush(batch);
        }
    }

    /// Applies one mutation, which has the position `index` in its command. Returns the change if the table is watched.
    pub fn apply(
        &mut self,
        batch: &mut Batch,
        mutation: Mutation,
        seq: SeqId,
        index: u64,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let is_stream = self.layouts.current().kind == TableKind::Stream;
        if !matches!(mutation, Mutation::Insert { .. }) {
            self.flush(batch);
        }
        match mutation {
            Mutation::Insert { row } if is_stream => {
                self.append(batch, &row, seq)?;
                Ok(self.watched.then_some(ChangeKind::Insert { new: row }))
            }
            Mutation::Insert { row } => {
                self.insert(batch, &row, seq, index)?;
                self.gained += 1;
                Ok(self.watched.then_some(ChangeKind::Insert { new: row }))
            }
            // Only `insert_encoded` takes these rows.
            Mutation::InsertEncoded { .. } => Err(self.malformed()),
            Mutation::Update { .. } if is_stream => Err(self.malformed()),
            Mutation::Update { old_seq, old, row } => self.update(batch, old_seq, old, row, seq),
            Mutation::Delete { old_seq, .. } if is_stream => {
                self.delete_stream_row(batch, old_seq, seq)
            }
            Mutation::Delete { old_seq, old, key } => self.delete(batch, old_seq, old, key, seq),
            Mutation::Truncate => {
                truncate::truncate(batch, self.slice, self.index_defs, seq)?;
                if let Some(attachments) = &mut self.attachments {
                    attachments.truncate(batch)?;
                }
                self.is_truncated = true;
                self.has_incomplete_changes |= self.watched;
                Ok(None)
            }
        }
    }

    fn append(&mut self, batch: &mut Batch, row: &Row, seq: SeqId) -> Result<(), ApplyError> {
        let Some((packs, bytes)) = &mut self.packs else {
            let bytes = self.encode(row)?;
            stream_table::append(batch, self.slice, self.ttl_seconds(), seq, bytes);
            return Ok(());
        };
        if row_codec::encode_into(self.layouts, row, bytes).is_err() {
            return Err(self.malformed());
        }
        packs.append(batch, seq, bytes);
        Ok(())
    }

    /// Inserts a row. A key has at most one live version (I5), so the second insert of a key in one commit is rejected.
    fn insert(
        &mut self,
        batch: &mut Batch,
        row: &Row,
        seq: SeqId,
        index: u64,
    ) -> Result<(), ApplyError> {
        let (table, mutation) = (self.number, index);
        let key = self.key(row)?;
        if key.0.len() > KEY_BYTES_MAX {
            return Err(Rejection::KeyTooLong { table, mutation }.into());
        }
        let bytes = self.encode(row)?;
        if hot_tier::insert_new(batch, self.slice, seq, &key, bytes)? {
            self.write_attachments(batch, &key, Some(row))?;
            self.indexes.add(batch, &key, seq, row)
        } else {
            Err(Rejection::DuplicateKey { table, mutation }.into())
        }
    }

    /// Updates a row. `old_seq` must be the live version of the row's key (I10). A version that is found in the hot tier
    /// is live, which saves looking up its key.
    fn update(
        &mut self,
        batch: &mut Batch,
        old_seq: SeqId,
        cold_row: Option<Row>,
        row: Row,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let key = self.key(&row)?;
        let stored = StoredVersion::get(batch, self.slice, old_seq)?;
        match &stored {
            Some(stored)
                if row_codec::key_of(self.layouts, &stored.row)?.as_ref() == Some(&key) => {}
            _ => self.require_live(batch, &key, old_seq)?,
        }
        let mut bytes = self.encode(&row)?;
        match &stored {
            Some(stored) if self.detects_appends => {
                bytes = stored.encode_next(batch, self.slice, self.layouts, seq, bytes)?;
            }
            Some(stored) => stored.delete_base(batch, self.slice),
            None => {}
        }
        self.gained += u64::from(stored.is_none());
        let old = self.retire_version(batch, &key, old_seq, stored, cold_row, Some((seq, &row)))?;
        debug_assert!(
            old_seq < seq,
            "I1: a version precedes the one that it replaces"
        );
        hot_tier::replace(batch, self.slice, old_seq, seq, &key, bytes);
        self.write_attachments(batch, &key, Some(&row))?;
        self.indexes.add(batch, &key, seq, &row)?;
        Ok(old.map(|old| ChangeKind::Update {
            old_seq,
            old,
            new: row,
        }))
    }

    /// Deletes a row if `old_seq` is still live (I10). A hot version is live if it is stored under its seq. A cold
    /// version is checked through its key.
    fn delete(
        &mut self,
        batch: &mut Batch,
        old_seq: SeqId,
        cold_row: Option<Row>,
        key: Option<RowKey>,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let stored = StoredVersion::get(batch, self.slice, old_seq)?;
        let key = match &stored {
            Some(stored) => {
                stored.delete_base(batch, self.slice);
                row_codec::key_of(self.layouts, &stored.row)?.ok_or_else(|| self.malformed())?
            }
            None => {
                let key = key.ok_or(Rejection::Stale)?;
                self.require_live(batch, &key, old_seq)?;
                key
            }
        };
        debug_assert!(
            hot_tier::live_seq(batch, self.slice, &key)? == Some(old_seq),
            "I5: a hot row is not the live version of its key"
        );
        let old = self.retire_version(batch, &key, old_seq, stored, cold_row, None)?;
        hot_tier::remove(batch, self.slice, old_seq, seq, &key);
        self.write_attachments(batch, &key, None)?;
        Ok(old.map(|old| ChangeKind::Delete { old_seq, old }))
    }

    fn write_attachments(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        row: Option<&Row>,
    ) -> Result<(), ApplyError> {
        let attachments = self.attachments.as_mut();
        attachments.map_or(Ok(()), |attachments| attachments.write(batch, key, row))
    }

    fn require_live(&self, batch: &Batch, key: &RowKey, seq: SeqId) -> Result<(), ApplyError> {
        if hot_tier::live_seq(batch, self.slice, key)? == Some(seq) {
            Ok(())
        } else {
            Err(Rejection::Stale.into())
        }
    }

    const fn needs_old_rows(&self) -> bool {
        self.watched || self.indexes.has_indexes()
    }

    /// Removes a live row version from the indexes, and marks it dead in the segment that contains it and in the
    /// pending segment that will contain it (I14).
    ///
    /// Returns the old row if the table is watched. A hot row is decoded from storage, and a cold row is the one that
    /// the command included. `next` is the version that replaces it.
    fn retire_version(
        &mut self,
        batch: &mut Batch,
        key: &RowKey,
        seq: SeqId,
        stored: Option<StoredVersion>,
        cold_row: Option<Row>,
        next: Option<(SeqId, &Row)>,
    ) -> Result<Option<Row>, ApplyError> {
        if let Some(segment) = self
            .pending_segment
            .filter(|segment| segment.seqs.contains(seq))
        {
            cold_tier::mark_dead(batch, self.slice, segment.name, seq);
        }
        let old = match stored {
            Some(stored) => self
                .needs_old_rows()
                .then(|| row_codec::decode(self.layouts, &stored.row))
                .transpose()?,
            None if cold_row.is_none() && !self.omits_old_rows => {
                return Err(Rejection::Stale.into());
            }
            None => {
                let columns = self.layouts.current().columns.len();
                if cold_row.as_ref().is_some_and(|row| row.0.len() != columns) {
                    return Err(self.malformed());
                }
                let name = self.segment_of(batch, seq)?;
                cold_tier::mark_dead(batch, self.slice, name, seq);
                cold_row
            }
        };
        (self.indexes).remove(batch, key, old.as_ref(), next, self.detects_appends)?;
        self.has_incomplete_changes |= self.watched && old.is_none();
        Ok(old.filter(|_| self.watched))
    }

    fn segment_of(&mut self, batch: &Batch, seq: SeqId) -> Result<SeqId, ApplyError> {
        if let Some((_, known)) = self.touched.range(seq..).next()
            && known.seqs.contains(seq)
        {
            return Ok(known.name);
        }
        let segment = cold_tier::segments(batch, self.slice, SeqRange::new(seq, seq))?
            .pop()
            .ok_or(Rejection::Stale)?;
        Ok(self
            .touched
            .entry(segment.seqs.last)
            .or_insert(segment)
            .name)
    }

    /// Deletes a row of a STREAM table. The tombstone is for subscribers that resume, and expires with the rows of the
    /// same age.
    fn delete_stream_row(
        &self,
        batch: &mut Batch,
        old_seq: SeqId,
        seq: SeqId,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let stored = stream_table::take(batch, self.slice, self.layouts.ttls(), old_seq)?;
        let stored = stored.ok_or(Rejection::Stale)?;
        let key = row_codec::key_of(self.layouts, &stored)?.unwrap_or_default();
        hot_tier::put_tombstone(batch, self.slice, old_seq, seq, &key);
        if self.layouts.current().options.deletes_on_disconnect {
            presence_records::delete_row(batch, self.group, self.number, old_seq)?;
        }
        self.removed(old_seq, &stored)
    }

    fn removed(&self, old_seq: SeqId, stored: &[u8]) -> Result<Option<ChangeKind>, ApplyError> {
        if !self.watched {
            return Ok(None);
        }
        let old = row_codec::decode(self.layouts, stored)?;
        Ok(Some(ChangeKind::Delete { old_seq, old }))
    }

    /// Returns the TTL. Every STREAM table has one, and a row without a TTL would never expire.
    fn ttl_seconds(&self) -> u32 {
        self.layouts.current().options.ttl_seconds.unwrap_or(1)
    }

    fn key(&self, row: &Row) -> Result<RowKey, ApplyError> {
        self.layouts.key_of(row).ok_or_else(|| self.malformed())
    }

    /// Encodes a row. A row that does not fit its table is rejected, because a failure would stop every cluster member.
    fn encode(&self, row: &Row) -> Result<Vec<u8>, ApplyError> {
        row_codec::encode(self.layouts, row).map_err(|_| self.malformed())
    }

    fn malformed(&self) -> ApplyError {
        Rejection::Malformed { table: self.number }.into()
    }
}

/// Returns the outcome of a write whose mutations have the seqs from `first` up to, but excluding, `next`.
pub(super) fn outcome(first: SeqId, next: SeqId) -> WriteOutcome {
    match next.0 - first.0 {
        0 => WriteOutcome::default(),
        rows => WriteOutcome {
            first_seq: first,
            last_seq: SeqId(next.0 - 1),
            rows,
        },
    }
}
