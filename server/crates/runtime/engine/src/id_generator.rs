//! Generates ids. They are the only source of randomness in a statement, and are fixed before a write is proposed (I2).

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{ColumnDef, ColumnId, TableDef, TableNumber, TableReplacement, Timestamp};
use kalam_sql::IdSource;
use kalam_state::{Error, FreshIds};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::engine::Engine;

/// The maximum number of ids of one kind that are recorded for a statement. So many exceed the size of a replay list.
const RECORDED_IDS_MAX: usize = 1 << 20;

/// The generator behind `SNOWFLAKE_ID()`, `UUID_V7()`, `GEN_RANDOM_UUID()`, `ULID()` and serial columns on this server.
/// Cheap to clone.
#[derive(Clone)]
pub struct IdGenerator {
    engine: Arc<Engine>,
    /// Present for a statement that may be replayed.
    recording: Option<Arc<Mutex<Recording>>>,
}

/// The kinds of generated ids.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum IdKind {
    Snowflake,
    UuidV7,
    Ulid,
    RandomUuid,
    Serial(TableNumber, ColumnId),
}

/// The ids that a statement has drawn. Its replay draws the same ids, because the client may have seen them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct DrawnIds(BTreeMap<IdKind, Vec<u128>>);

/// The ids of one run of a statement.
struct Recording {
    ids: DrawnIds,
    /// The number of ids of each kind that this run has drawn.
    drawn: BTreeMap<IdKind, usize>,
}

impl DrawnIds {
    pub fn memory_bytes(&self) -> usize {
        self.0.values().map(|ids| size_of_val(&ids[..])).sum()
    }
}

impl IdGenerator {
    pub fn new(engine: Arc<Engine>) -> Self {
        Self {
            engine,
            recording: None,
        }
    }

    /// Returns a generator that first repeats `ids`, and then records the new ids that it generates.
    pub fn recording(&self, ids: DrawnIds) -> Self {
        let drawn = BTreeMap::new();
        Self {
            engine: Arc::clone(&self.engine),
            recording: Some(Arc::new(Mutex::new(Recording { ids, drawn }))),
        }
    }

    /// Makes the next run of the statement draw the recorded ids again.
    pub fn rewind(&self) {
        if let Some(recording) = &self.recording {
            recording.lock().drawn.clear();
        }
    }

    /// Ends the recording and returns its ids.
    pub fn take_drawn(&self) -> DrawnIds {
        let recording = self.recording.as_ref();
        recording.map_or_else(DrawnIds::default, |one| std::mem::take(&mut one.lock().ids))
    }

    /// Returns the next `count` numbers of a serial column.
    pub async fn serials(
        &self,
        table: &TableDef,
        column: &ColumnDef,
        count: usize,
    ) -> Result<Vec<i64>, Error> {
        let kind = IdKind::Serial(table.number, column.id);
        if table.options.rewrites.is_some() {
            self.follow_rewrite(table, column.id);
        }
        let missing = count.saturating_sub(self.recorded_left(kind));
        let mut new = self
            .engine
            .next_serials(table, column, missing)
            .await?
            .into_iter();
        let draw = |_| {
            let generate = || u128::from(new.next().expect("each number is recorded or new"));
            i64::try_from(self.draw(kind, generate)).expect("a serial number fits its column")
        };
        Ok((0..count).map(draw).collect())
    }

    /// Lets a replay repeat the numbers that it drew from the table's predecessor, if the rewrite has continued after them.
    fn follow_rewrite(&self, table: &TableDef, column: ColumnId) -> Option<()> {
        let (recording, start) = (self.recording.as_ref()?, table.serial_start(column));
        let catalog = self.engine.catalog();
        let staging = catalog.table_by_number(table.number)?.history.first()?;
        let old = IdKind::Serial(staging.options.replaces?, column);
        let mut recording = recording.lock();
        let numbers = recording.ids.0.get(&old)?;
        // A statement that has drawn from both tables must not get a number twice.
        let is_unused = !recording.drawn.contains_key(&old)
            && start.restart_version == TableReplacement::FILLED_VERSION + 1
            && numbers
                .iter()
                .all(|number| *number < u128::from(start.next));
        let numbers = is_unused.then(|| numbers.clone())?;
        let new = IdKind::Serial(table.number, column);
        recording.ids.0.entry(new).or_insert(numbers);
        Some(())
    }

    /// Returns the number of recorded ids of this kind that this run has not drawn yet.
    fn recorded_left(&self, kind: IdKind) -> usize {
        let Some(recording) = &self.recording else {
            return 0;
        };
        let Recording { ids, drawn } = &*recording.lock();
        let recorded = ids.0.get(&kind).map_or(0, Vec::len);
        recorded.saturating_sub(drawn.get(&kind).copied().unwrap_or_default())
    }

    /// Returns the next recorded id of this kind, or else an id from `generate`.
    fn draw(&self, kind: IdKind, generate: impl FnOnce() -> u128) -> u128 {
        let Some(recording) = &self.recording else {
            return generate();
        };
        let Recording { ids, drawn } = &mut *recording.lock();
        let (ids, drawn) = (
            ids.0.entry(kind).or_default(),
            drawn.entry(kind).or_default(),
        );
        *drawn += 1;
        if let Some(id) = ids.get(*drawn - 1) {
            return *id;
        }
        let id = generate();
        if ids.len() < RECORDED_IDS_MAX {
            ids.push(id);
        }
        id
    }

    fn fresh(&self) -> FreshIds<'_> {
        FreshIds(self.engine.snowflakes())
    }
}

impl IdSource for IdGenerator {
    fn snowflake(&self, now: Timestamp) -> i64 {
        let generate = || u128::from(self.fresh().snowflake(latest(now)).cast_unsigned());
        let id = u64::try_from(self.draw(IdKind::Snowflake, generate));
        id.expect("a snowflake id has 64 bits").cast_signed()
    }

    fn uuid_v7(&self, now: Timestamp) -> [u8; 16] {
        let generate = || u128::from_be_bytes(self.fresh().uuid_v7(latest(now)));
        self.draw(IdKind::UuidV7, generate).to_be_bytes()
    }

    fn random_uuid(&self) -> [u8; 16] {
        let generate = || u128::from_be_bytes(self.fresh().random_uuid());
        self.draw(IdKind::RandomUuid, generate).to_be_bytes()
    }

    fn ulid(&self, now: Timestamp) -> String {
        let generate = || FreshIds::ulid_bits(latest(now));
        ulid::Ulid(self.draw(IdKind::Ulid, generate)).to_string()
    }
}

/// Returns the time of a new id. `now` stands still during a transaction, whose ids would not sort in the order of its statements.
fn latest(now: Timestamp) -> Timestamp {
    Timestamp::now().max(now)
}
