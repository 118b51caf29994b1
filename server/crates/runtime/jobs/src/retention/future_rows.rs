//! Deletes expired STREAM rows whose sequence numbers are in the future.
//!
//! A row expires by the time in its sequence number. Sequence numbers never decrease (I1), so they stay ahead after a clock
//! was set back. The job then samples the last sequence number, and deletes the rows up to a sample once it is a TTL old.
//! These are ordinary deletes, because subscribers cannot expire such rows either.

use std::collections::{BTreeMap, VecDeque};

use kalam_model::replication_group::SLOTS;
use kalam_model::topic::Author;
use kalam_model::{
    Command, Mutation, RaftGroup, Scope, SeqId, TableDef, TableNumber, TableWrite, Timestamp,
    WriteCommand,
};
use kalam_state::{Catalog, Error};
use kalam_store::system_records::LAST_SEQ;
use kalam_store::{Store, raft_groups, stream_table};

use super::{REMOVALS_PER_TTL, SECOND_MS, TICK_MS};
use crate::job_proposer::Terms;

/// The number of deletes per table, group and tick.
const ROWS_MAX: usize = 1 << 17;

const ROWS_PER_COMMAND: usize = 1_024;

/// The samples of each group's last sequence number for each table, oldest first.
#[derive(Default)]
pub(super) struct FutureRows(BTreeMap<(RaftGroup, TableNumber), VecDeque<(Timestamp, SeqId)>>);

impl FutureRows {
    pub(super) fn due(
        &mut self,
        catalog: &Catalog,
        store: &Store,
        terms: &Terms,
    ) -> Result<Vec<Command>, Error> {
        let (snapshot, now) = (store.snapshot(), Timestamp::now());
        let (mut known, mut commands) = (std::mem::take(&mut self.0), Vec::new());
        for group in terms.keys() {
            let last_seq = LAST_SEQ.get(&snapshot, &group.data())?.unwrap_or_default();
            if last_seq.unix_ms() <= now.unix_ms() + TICK_MS {
                continue;
            }
            let layout = raft_groups::layout(&snapshot)?;
            for def in catalog.tables().map(|table| &table.def) {
                let Some(ttl_seconds) = def.options.ttl_seconds else {
                    continue;
                };
                let key = (*group, def.number);
                let samples = self
                    .0
                    .entry(key)
                    .or_insert(known.remove(&key).unwrap_or_default());
                if let Some(expired) = sample(samples, (now, last_seq), ttl_seconds)
                    && !catalog.is_locked(def.number)
                {
                    let seqs = stream_table::floor_of(&def.options, now)..expired.next(0);
                    let slots = match (def.has_one_scope(), layout.slots_of(*group)) {
                        (true, _) if group.is_main() => 0..SLOTS,
                        (true, _) => continue,
                        (false, slots) => slots.start..slots.end.min(SLOTS),
                    };
                    let rows = stream_table::list(&snapshot, def.number, &slots, seqs, ROWS_MAX)?;
                    commands.extend(
                        rows.chunks(ROWS_PER_COMMAND)
                            .map(|rows| delete(def, rows, now)),
                    );
                }
            }
        }
        Ok(commands)
    }
}

/// Adds a sample if one is due. Returns the highest sequence number that is known to be a TTL old.
fn sample(
    samples: &mut VecDeque<(Timestamp, SeqId)>,
    (now, last_seq): (Timestamp, SeqId),
    ttl_seconds: u32,
) -> Option<SeqId> {
    let ttl_ms = u64::from(ttl_seconds) * SECOND_MS;
    samples.retain(|(at, _)| *at <= now);
    if samples
        .back()
        .is_none_or(|(at, _)| at.plus_ms(ttl_ms / REMOVALS_PER_TTL) <= now)
    {
        samples.push_back((now, last_seq));
    }
    let expired = samples.partition_point(|(at, _)| at.plus_ms(ttl_ms) <= now);
    samples.drain(..expired.checked_sub(1)?);
    samples.front().map(|(_, seq)| *seq)
}

fn delete(table: &TableDef, rows: &[(Scope, SeqId)], time: Timestamp) -> Command {
    let of_slice = |rows: &[(Scope, SeqId)]| TableWrite {
        table: table.number,
        schema_version: table.schema_version,
        scope: rows[0].0.clone(),
        omits_old_rows: false,
        mutations: Vec::from_iter(rows.iter().map(|(_, seq)| Mutation::Delete {
            old_seq: *seq,
            old: None,
            key: None,
        })),
        // A change without an author produces no topic message, like the expiry of a row.
        authors: Author::only(None),
    };
    Command::Write(WriteCommand {
        time,
        writes: rows.chunk_by(|a, b| a.0 == b.0).map(of_slice).collect(),
        ..WriteCommand::default()
    })
}
