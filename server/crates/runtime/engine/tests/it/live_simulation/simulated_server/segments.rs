//! Simulates flushes and compactions of random ranges, each started and completed at different times. It also maintains
//! the model of the rows that they must preserve.

use kalam_link_core::time::Millis;
use kalam_model::{Command, Mutation, SeqId, SeqRange, TableWrite, Timestamp};
use kalam_store::cold_tier::{self, ColdSummary, directories};
use kalam_store::{Slice, system_records};

use super::{SimulatedServer, SimulatedTable, Tiers};
use crate::support::{add_segment, rows};

impl SimulatedServer {
    /// Applies a write to the model, and adds the old cold rows that the write must include.
    pub(super) fn prepare_write(
        &mut self,
        name: SimulatedTable,
        write: &mut TableWrite,
        time: Timestamp,
    ) {
        let table = self.table(name);
        let Some(model) = self.model.get_mut(&name) else {
            return;
        };
        let hot = ColdSummary::of(
            &self.store.snapshot(),
            &Slice::new(write.table, &write.scope),
        )
        .unwrap()
        .hot;
        write.omits_old_rows = self.tiers == Tiers::HotAndCold && self.random.below(4) == 0;
        let first = self.applier.last_seq().next(time.unix_ms());
        for (seq, mutation) in (first.0..).zip(&mut write.mutations) {
            if let Mutation::Delete { old_seq, key, .. } = mutation {
                *key = table
                    .layouts
                    .key_of(&model[old_seq])
                    .filter(|_| !hot.contains(*old_seq));
            }
            if let Mutation::Update { old_seq, old, .. } | Mutation::Delete { old_seq, old, .. } =
                mutation
            {
                *old = model
                    .remove(old_seq)
                    .filter(|_| !hot.contains(*old_seq) && !write.omits_old_rows);
            }
            if let Mutation::Insert { row } | Mutation::Update { row, .. } = mutation {
                model.insert(SeqId(seq), row.clone());
            }
        }
    }

    /// Randomly runs one step of writing a segment. Returns the number of segments added.
    pub fn work_on_segments(&mut self, now: Millis) -> u64 {
        if self.tiers == Tiers::Hot || self.random.below(2) == 0 {
            return 0;
        }
        let name = [SimulatedTable::Notes, SimulatedTable::Board][self.random.below(2) as usize];
        let (table, scope) = (self.table(name), Self::scope(name));
        let slice = Slice::new(table.def.number, &scope);
        let command = match (self.pending_segments.remove(&name), self.random.below(10)) {
            (Some((pending, snapshot)), 2..) => add_segment(&snapshot, pending),
            (Some(_), 1) => Command::AbandonSegment {
                table: table.def.number,
                scope: scope.clone(),
            },
            _ => Command::BeginSegment {
                folder: directories::choose(&self.store.snapshot(), &table.def, &scope).unwrap(),
                seqs: self.some_range(name, &slice),
            },
        };
        let added = u64::from(matches!(command, Command::AddSegment { .. }));
        self.commit(vec![command], now);
        let snapshot = self.store.snapshot();

        let expected = Vec::from_iter(self.model[&name].clone());
        assert_eq!(rows(&self.store, &table, &scope), expected);
        let hot = cold_tier::hot_rows(&snapshot, &slice, SeqRange::ALL, |_| false)
            .unwrap()
            .map_or(0, |hot| hot.rows);
        assert_eq!(
            ColdSummary::of(&snapshot, &slice).unwrap().live_rows + hot,
            expected.len() as u64
        );
        self.pending_segments.extend(
            system_records::PENDING_SEGMENTS
                .get(&snapshot, &slice)
                .unwrap()
                .map(|pending| (name, (pending, snapshot))),
        );
        added
    }

    /// Picks a range of adjacent segments, the oldest hot rows, or both.
    fn some_range(&mut self, name: SimulatedTable, slice: &Slice) -> SeqRange {
        let ColdSummary { segments, hot, .. } =
            ColdSummary::of(&self.store.snapshot(), slice).unwrap();
        let mut parts = Vec::from_iter(segments.iter().map(|(segment, _)| segment.seqs));
        let ends = self.model[&name]
            .range(hot.first..)
            .map(|(seq, _)| *seq)
            .chain([self.applier.last_seq()]);
        parts.extend(ends.map(|last| SeqRange::new(hot.first, last)));
        let [one, other] = [(); 2].map(|()| self.random.below(parts.len() as u64) as usize);
        SeqRange::new(parts[one.min(other)].first, parts[one.max(other)].last)
    }
}
