//! Change data capture: turns row changes into topic messages, in the same batch as the write (I17).

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_link_core::cell::{append_cell, append_text};
use kalam_model::topic::{
    Message, Operation, OrderingKey, Partition, Payload, TopicDef, TopicNumber, TopicRejection,
    TopicSource,
};
use kalam_model::{
    ChangeKind, ColumnDef, Row, SeqId, TableDef, TableNumber, Timestamp, UserId, Value,
    WriteCommand, is_provisional,
};
use kalam_sql::Predicate;
use kalam_sql::changed_constructs::in_condition;
use kalam_sql::parse::topic::bind_condition;
use kalam_store::{Batch, Layouts, topic};

use super::ApplyError;
use crate::catalog::outdated::upgraded_topic;

type Schemas = BTreeMap<TableNumber, Arc<Layouts>>;

/// Messages that have no offsets yet, in the order in which they must be appended.
pub(super) type DeferredMessages = BTreeMap<Partition, Vec<Message>>;

/// The data group's copies of the topic definitions, and their sources by table.
#[derive(Clone, Default)]
pub(super) struct TopicSources {
    topics: BTreeMap<TopicNumber, Arc<TopicDef>>,
    /// The sources of each table that has any, ordered by topic.
    by_table: BTreeMap<TableNumber, Vec<BoundTopicSource>>,
}

/// A topic source whose condition is bound to the current version of its table.
#[derive(Clone)]
pub(super) struct BoundTopicSource {
    topic: Arc<TopicDef>,
    pub(super) operation: Operation,
    condition: Option<Predicate>,
    /// Whether an earlier release may have had another result for the condition.
    is_outdated: bool,
    payload: Payload,
    /// The position of the ordering column.
    ordering_column: Option<usize>,
    normalizes_key: bool,
}

impl TopicSources {
    pub(super) fn new(topics: Vec<TopicDef>, schemas: &Schemas) -> Self {
        let mut topic_sources = Self::default();
        for def in topics {
            topic_sources.define(def, schemas);
        }
        topic_sources
    }

    pub(super) fn topic(&self, number: TopicNumber) -> Option<&Arc<TopicDef>> {
        self.topics.get(&number)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &Arc<TopicDef>> {
        self.topics.values()
    }

    pub(super) fn of_table(&self, table: TableNumber) -> &[BoundTopicSource] {
        self.by_table.get(&table).map_or(&[], Vec::as_slice)
    }

    pub(super) fn define(&mut self, def: TopicDef, schemas: &Schemas) {
        let def = Arc::new(upgraded_topic(def));
        let before = self.topics.insert(def.number, Arc::clone(&def));
        for def in before.iter().chain([&def]) {
            self.rebind_topic(def, schemas);
        }
    }

    pub(super) fn remove(&mut self, number: TopicNumber, schemas: &Schemas) {
        if let Some(def) = self.topics.remove(&number) {
            self.rebind_topic(&def, schemas);
        }
    }

    fn rebind_topic(&mut self, def: &TopicDef, schemas: &Schemas) {
        for source in &def.sources {
            self.rebind_table(source.table, schemas);
        }
    }

    /// Binds the sources of a table again, after the table or its sources changed.
    pub(super) fn rebind_table(&mut self, table: TableNumber, schemas: &Schemas) {
        self.by_table.remove(&table);
        let Some(layouts) = schemas.get(&table) else {
            return;
        };
        for def in self.topics.values() {
            for source in def.sources.iter().filter(|source| source.table == table) {
                let bound_source = BoundTopicSource::new(def, source, layouts);
                self.by_table.entry(table).or_default().push(bound_source);
            }
        }
    }
}

impl BoundTopicSource {
    fn new(topic: &Arc<TopicDef>, source: &TopicSource, layouts: &Layouts) -> Self {
        let table: &TableDef = layouts.current();
        // A user group receives a rename before the topic's new revision, and can apply writes between the two.
        let before_rename = layouts.previous().filter(|old| {
            (old.columns.iter().map(|own| own.id)).eq(table.columns.iter().map(|own| own.id))
        });
        // Only an earlier release can have accepted an invalid condition, and only its writes reach such a source.
        let bind = |condition: &str| {
            bind_condition(condition, table)
                .or_else(|error| before_rename.map_or(Err(error), |old| bind_condition(condition, old)))
                .inspect_err(|error| {
                    tracing::error!(%error, topic = %topic.id, "the WHERE clause of a topic source no longer compiles");
                })
                .ok()
        };
        Self {
            topic: Arc::clone(topic),
            operation: source.operation,
            condition: source.condition.as_deref().and_then(bind),
            is_outdated: (source.condition.as_ref())
                .is_some_and(|sql| in_condition(sql, table, source.sql_version).is_some()),
            payload: source.payload,
            ordering_column: source.ordering_column.and_then(|id| table.position_of(id)),
            normalizes_key: source.normalizes_key,
        }
    }

    fn ordering_key(&self, table: &TableDef, row: &Row) -> Option<OrderingKey> {
        let index = self.ordering_column?;
        let json = match &row.0[index] {
            Value::Null => return None,
            value if self.normalizes_key => json_of(&normalize(value, &table.columns[index])),
            value => json_of(value),
        };
        Some(OrderingKey::of(&json))
    }

    /// Returns whether the row satisfies the source's condition. An evaluation error counts as a match, so that it
    /// neither fails the write nor loses the message.
    ///
    /// So does a condition on a provisional `_seq`. A schema transaction then checks the size of every message that its commit
    /// can publish, because a user group must not reject that commit (I26).
    fn matches(&self, row: &Row, seq: SeqId) -> bool {
        let condition = self.condition.as_ref();
        condition.is_none_or(|condition| {
            condition.matches(&row.0, seq).unwrap_or(true)
                || (is_provisional(seq) && condition.reads_seq())
        })
    }
}

/// A row change, with everything that is needed to build its messages.
pub(super) struct CapturedChange<'a> {
    pub(super) table: &'a TableDef,
    pub(super) kind: &'a ChangeKind,
    pub(super) seq: SeqId,
    pub(super) user: &'a UserId,
}

impl CapturedChange<'_> {
    /// Returns whether an outdated condition decides whether the change is published.
    pub(super) fn needs_outdated_condition(&self, sources: &[BoundTopicSource]) -> bool {
        let (operation, _) = self.operation_and_row();
        (sources.iter()).any(|source| source.is_outdated && source.operation == operation)
    }

    fn operation_and_row(&self) -> (Operation, &Row) {
        match self.kind {
            ChangeKind::Insert { new } => (Operation::Insert, new),
            ChangeKind::Update { new, .. } => (Operation::Update, new),
            ChangeKind::Delete { old, .. } => (Operation::Delete, old),
        }
    }
}

/// The topic messages of one command, tracked to enforce size limits and to wake consumers.
#[derive(Default)]
pub(super) struct MessageWriter {
    at: Timestamp,
    is_purge: bool,
    bytes: usize,
    /// The topics that received messages, without duplicates.
    pub(super) topics: Vec<TopicNumber>,
    /// If set, the messages are collected here instead of being appended.
    pub(super) deferred: Option<DeferredMessages>,
}

impl MessageWriter {
    pub(super) fn new(command: &WriteCommand, deferred: Option<DeferredMessages>) -> Self {
        let mut authors = command.writes.iter().flat_map(|write| &write.authors);
        Self {
            at: command.time,
            is_purge: authors.any(|author| author.is_purge),
            deferred,
            ..Self::default()
        }
    }

    /// Writes one message for each source that matches the change.
    pub(super) fn write(
        &mut self,
        batch: &mut Batch,
        topic_sources: &[BoundTopicSource],
        change: &CapturedChange<'_>,
    ) -> Result<(), ApplyError> {
        let (operation, row) = change.operation_and_row();
        let wants = |bound_source: &&BoundTopicSource| {
            bound_source.operation == operation && bound_source.matches(row, change.seq)
        };
        for bound_source in topic_sources.iter().filter(wants) {
            let table = change.table;
            let has_key = !table.primary_key.is_empty();
            let message = Message {
                offset: 0,
                at: self.at,
                user: change.user.clone(),
                table: table.id.to_string(),
                operation,
                key: has_key.then(|| JsonObject::of(table, row, table.key_indexes()).finish()),
                payload: self.payload(bound_source.payload, change, row),
                is_shared: Some(table.has_one_scope()),
                ordering_key: bound_source.ordering_key(table, row),
                retried_for: None,
            };
            self.bytes += message.bytes();
            if message.payload.len() > TopicDef::MESSAGE_BYTES_MAX
                || self.bytes > TopicDef::COMMAND_BYTES_MAX
            {
                return Err(TopicRejection::MessagesTooLarge.into());
            }
            let partition = bound_source.topic.partition_of(change.user);
            match &mut self.deferred {
                Some(deferred) => deferred.entry(partition).or_default().push(message),
                None => topic::append(batch, partition, message)?,
            }
            if !self.topics.contains(&bound_source.topic.number) {
                self.topics.push(bound_source.topic.number);
            }
        }
        Ok(())
    }

    /// Builds the JSON payload of a message. `row` is the new row, or the old row of a delete. A purge omits the old values.
    fn payload(&self, payload: Payload, change: &CapturedChange<'_>, row: &Row) -> String {
        let table = change.table;
        let all = 0..table.columns.len();
        let mut object = match (payload, change.kind) {
            (Payload::Full, ChangeKind::Delete { .. }) if self.is_purge => {
                JsonObject::of(table, row, table.key_indexes())
            }
            (Payload::Full, _) | (Payload::Diff, ChangeKind::Insert { .. }) => {
                JsonObject::of(table, row, all)
            }
            (Payload::Key, _) | (Payload::Diff, ChangeKind::Delete { .. }) => {
                JsonObject::of(table, row, table.key_indexes())
            }
            (Payload::Diff, ChangeKind::Update { old, .. }) => {
                let changed =
                    Vec::from_iter(all.filter(|&index| differs(&old.0[index], &row.0[index])));
                let columns = table.key_indexes().chain(changed.iter().copied());
                let mut object = JsonObject::of(table, row, columns);
                let shown = changed.into_iter().filter(|_| !self.is_purge);
                let before = JsonObject::of(table, old, shown).finish();
                object.field("_old").extend_from_slice(before.as_bytes());
                object
            }
        };
        append_text(&change.seq.to_string(), object.field("_seq"));
        object.finish()
    }
}

/// Converts an ordering key so that equal values have the same JSON. The result is part of the storage format.
fn normalize(value: &Value, column: &ColumnDef) -> Value {
    const DAY_MICROS: i64 = 86_400_000_000;
    // Adding zero turns -0 into 0.
    let float = |number: f64| Value::Text((number + 0.0).to_string());
    match value {
        Value::SmallInt(number) => Value::BigInt(i64::from(*number)),
        Value::Int(number) => Value::BigInt(i64::from(*number)),
        Value::Float(number) => float(f64::from(*number)),
        Value::Double(number) => float(*number),
        Value::Decimal(number) if number.scale() > 0 => {
            let text = number.to_string();
            Value::Text(text.trim_end_matches('0').trim_end_matches('.').to_owned())
        }
        Value::Date(days) => Value::Timestamp(i64::from(*days).saturating_mul(DAY_MICROS)),
        Value::Text(text) if column.is_citext() => Value::Text(text.to_lowercase()),
        other => other.clone(),
    }
}

/// Compares two values as consumers see them, so a NaN that stays NaN is unchanged.
fn differs(old: &Value, new: &Value) -> bool {
    old != new && json_of(old) != json_of(new)
}

fn json_of(value: &Value) -> Vec<u8> {
    let mut text = Vec::new();
    append_cell(value, &mut text);
    text
}

/// A JSON object that is being written.
struct JsonObject(Vec<u8>);

impl JsonObject {
    fn of(table: &TableDef, row: &Row, columns: impl Iterator<Item = usize>) -> Self {
        let mut object = Self(vec![b'{']);
        for index in columns {
            append_cell(&row.0[index], object.field(&table.columns[index].name));
        }
        object
    }

    /// Writes a field name and returns the buffer, to which the caller appends the value.
    fn field(&mut self, name: &str) -> &mut Vec<u8> {
        if self.0.len() > 1 {
            self.0.push(b',');
        }
        append_text(name, &mut self.0);
        self.0.push(b':');
        &mut self.0
    }

    fn finish(mut self) -> String {
        self.0.push(b'}');
        String::from_utf8(self.0).expect("JSON is valid UTF-8")
    }
}
