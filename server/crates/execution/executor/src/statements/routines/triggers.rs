//! Fires row triggers. BEFORE triggers run while a statement builds its rows. AFTER triggers are queued, and run once the
//! statement is in its transaction's overlay.

use std::sync::Arc;

use kalam_engine::Table;
use kalam_engine::cluster::BoxFuture;
use kalam_link_core::Value;
use kalam_link_core::diagnostics::Notice;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::{ColumnId, Row, TriggerEvent, TriggerTiming};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{QueuedRow, TriggerState, WriteSet};
use kalam_query_runtime::Error;
use kalam_routines::cache::{TableTriggers, Trigger};
use kalam_routines::frame::Frame;
use kalam_routines::program::{NEW, OLD, Program};
use kalam_routines::values::{Datum, row_bytes};
use kalam_store::Reader as _;

use super::calls::body_env;
use super::evaluate::Output;
use super::host::{Host, Writes, add_notice, reserve};
use super::interpreter::Interpreter;
use crate::statements::transaction::Transaction;

/// The triggers that one statement fires on one table.
pub(crate) struct RowTriggers {
    all: Arc<TableTriggers>,
    /// One bit for each trigger that fires at that time.
    before: u32,
    after: u32,
    host: Host<'static>,
}

/// Returns whether a write to the table can fire a trigger.
#[inline]
pub(crate) fn can_fire(env: &StatementEnv<'_>, table: &Table, event: TriggerEvent) -> bool {
    table.def.has_trigger(event) && !env.routines.skips_triggers
}

impl RowTriggers {
    /// Returns `None` unless the write [can fire](can_fire) a trigger. `is_assigned` selects the triggers with UPDATE OF.
    #[inline]
    pub fn open(
        env: &StatementEnv<'_>,
        table: &Table,
        event: TriggerEvent,
        is_assigned: impl Fn(ColumnId) -> bool,
        write_set: &mut WriteSet,
    ) -> Result<Option<Box<Self>>, Error> {
        if !can_fire(env, table, event) {
            return Ok(None);
        }
        let all = env
            .state
            .routines
            .triggers(&env.catalog(), &table.def, event)?;
        // As in PostgreSQL, a generated column counts as assigned if its value can change.
        let has_before = all
            .triggers
            .iter()
            .any(|one| one.def.timing == TriggerTiming::Before);
        let (generated, id_at) = (table.generated()?, |at: usize| table.def.columns[at].id);
        let is_assigned = |id| {
            is_assigned(id)
                || generated.iter().any(|(at, expr)| {
                    id_at(*at) == id
                        && (has_before
                            || expr
                                .root
                                .positions()
                                .into_iter()
                                .map(id_at)
                                .any(&is_assigned))
                })
        };
        let (mut before, mut after, mut uses_tables) = (0, 0, false);
        for (index, trigger) in all.triggers.iter().enumerate() {
            let columns = &trigger.def.columns;
            if columns.is_empty() || columns.iter().copied().any(is_assigned) {
                uses_tables |= trigger.uses_tables;
                match trigger.def.timing {
                    TriggerTiming::Before => before |= 1 << index,
                    TriggerTiming::After => after |= 1 << index,
                }
            }
        }
        let is_in_transaction = env
            .read_view
            .as_ref()
            .is_some_and(|view| view.snapshot.read_log().is_some());
        if (uses_tables || after != 0) && !is_in_transaction {
            write_set.triggers.get_or_insert_default().needs_transaction = true;
            return Err(Error::internal("a trigger needs a transaction"));
        }
        Ok(Some(Box::new(Self {
            all,
            before,
            after,
            host: Host::new(Writes::Forbidden),
        })))
    }

    /// Runs the BEFORE triggers of a row, which can change `new`. Returns whether the row is still to be written.
    pub fn before<'a>(
        &'a mut self,
        env: &'a StatementEnv<'_>,
        write_set: &'a mut WriteSet,
        old: Option<&'a Row>,
        mut new: Option<&'a mut Row>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let (all, mut is_kept, mut has_read_table) = (&*self.all, true, false);
            for (index, trigger) in all.triggers.iter().enumerate() {
                let firing = Firing {
                    env,
                    all,
                    trigger,
                    old,
                };
                if !is_kept
                    || self.before & 1 << index == 0
                    || !firing.is_due(&mut self.host, new.as_deref()).await?
                {
                    continue;
                }
                if trigger.reads_own_table && !std::mem::replace(&mut has_read_table, true) {
                    firing.check_single_row(write_set.triggers.get_or_insert_default())?;
                }
                let hidden_key = new
                    .as_ref()
                    .and_then(|new| new.0.get(all.columns.len()).cloned());
                let result = firing.run(
                    &mut self.host,
                    &trigger.function.program,
                    new.as_deref_mut().map(std::mem::take),
                );
                match (result.await?, &mut new) {
                    (Datum::Record(_, values), Some(new)) => {
                        new.0 = values;
                        new.0.extend(hidden_key);
                    }
                    (Datum::Record(..), None) => {}
                    (Datum::Scalar(_), _) => is_kept = false,
                }
            }
            for notice in self.host.notices.drain(..) {
                add_notice(
                    &mut write_set.triggers.get_or_insert_default().notices,
                    notice,
                );
            }
            Ok(is_kept)
        })
    }

    /// Queues the AFTER triggers of a row that the statement writes.
    pub fn queue(
        &self,
        env: &StatementEnv<'_>,
        write_set: &mut WriteSet,
        old: Option<&Row>,
        new: Option<&Row>,
    ) -> Result<(), Error> {
        if self.after == 0 {
            return Ok(());
        }
        let state = write_set.triggers.get_or_insert_default();
        state.queued_bytes += old
            .iter()
            .chain(&new)
            .map(|row| row_bytes(&row.0))
            .sum::<usize>();
        state.queued.push(QueuedRow {
            triggers: Arc::clone(&self.all),
            selected: self.after,
            old: old.cloned(),
            new: new.cloned(),
        });
        reserve(env, &mut state.memory, state.queued_bytes)
    }

    /// Runs the BEFORE triggers of a deleted row, and queues its AFTER triggers. Returns whether the row is still to be deleted.
    pub async fn delete(
        &mut self,
        env: &StatementEnv<'_>,
        write_set: &mut WriteSet,
        old: &Row,
    ) -> Result<bool, Error> {
        let is_deleted = self.before(env, write_set, Some(old), None).await?;
        if is_deleted {
            self.queue(env, write_set, Some(old), None)?;
        }
        Ok(is_deleted)
    }
}

/// Runs the AFTER triggers of a statement, and returns the notices of all its triggers.
pub(crate) async fn run_queued(
    env: &StatementEnv<'_>,
    transaction: &mut Transaction,
    state: TriggerState,
) -> Result<Vec<Notice>, Error> {
    let mut host = Host::new(Writes::Transaction(transaction));
    host.notices = state.notices;
    for QueuedRow {
        triggers,
        selected,
        old,
        new,
    } in state.queued
    {
        for (index, trigger) in triggers.triggers.iter().enumerate() {
            let firing = Firing {
                env,
                all: &triggers,
                trigger,
                old: old.as_ref(),
            };
            if selected & 1 << index != 0 && firing.is_due(&mut host, new.as_ref()).await? {
                firing
                    .run(&mut host, &trigger.function.program, new.clone())
                    .await?;
            }
        }
        host.reserve_writes(env)?;
    }
    Ok(host.notices)
}

/// One trigger on one row.
struct Firing<'a> {
    env: &'a StatementEnv<'a>,
    all: &'a TableTriggers,
    trigger: &'a Trigger,
    old: Option<&'a Row>,
}

impl Firing<'_> {
    /// Evaluates WHEN.
    async fn is_due(&self, host: &mut Host<'_>, new: Option<&Row>) -> Result<bool, Error> {
        let Some(condition) = &self.trigger.condition else {
            return Ok(true);
        };
        Ok(matches!(
            self.run(host, condition, new.cloned()).await?,
            Datum::Scalar(Value::Boolean(true))
        ))
    }

    async fn run(
        &self,
        host: &mut Host<'_>,
        program: &Program,
        new: Option<Row>,
    ) -> Result<Datum, Error> {
        let (def, table) = (&self.trigger.def, &self.all.table.id);
        let caller = self
            .env
            .caller
            .in_routine(self.trigger.function.def.security);
        // WHEN calls nothing, and must be able to stop a recursion at the last level.
        let depth = if program.result.is_record {
            self.env.routines.depth
        } else {
            0
        };
        let mut env = body_env(self.env, &caller, program, depth)?;
        env.routines.is_in_trigger = true;
        let mut frame = Frame {
            trigger_columns: Some(&self.all.columns),
            ..Frame::new(program)
        };
        let record = |mut row: Row| {
            // A trigger does not see a hidden key.
            row.0.truncate(self.all.columns.len());
            Datum::Record(Arc::clone(&self.all.columns), row.0)
        };
        frame.slots[NEW] = new.map_or(Datum::NULL, record);
        frame.slots[OLD] = self
            .old
            .filter(|_| program.variables[OLD].is_used)
            .cloned()
            .map_or(Datum::NULL, record);
        // In the order of `TRIGGER_VARIABLES`.
        let texts = [
            self.all.event.as_str(),
            &table.name,
            match table.namespace.as_str() {
                DEFAULT_NAMESPACE if program.reports_public => kalam_sql::PUBLIC_SCHEMA,
                namespace => namespace,
            },
            &def.name,
            def.timing.as_str(),
            "ROW",
        ];
        for (slot, text) in (OLD + 1..)
            .zip(texts)
            .filter(|(slot, _)| program.variables[*slot].is_used)
        {
            frame.slots[slot] = Datum::Scalar(Value::Text(text.to_owned()));
        }
        match Interpreter::new(&env, frame, host).run().await? {
            Output::Value(result) => Ok(result),
            Output::Array(..) | Output::Rows(_) => Err(Error::internal(
                "a trigger function has ended without RETURN",
            )),
        }
    }

    /// Fails on the second row. The trigger would not see the first one, so a user could bypass a limit that it enforces.
    fn check_single_row(&self, state: &mut TriggerState) -> Result<(), Error> {
        let write = (self.all.table.number, self.all.event);
        if !state.own_table_reads.contains(&write) {
            state.own_table_reads.push(write);
            return Ok(());
        }
        Err(Error::Unsupported {
            what: format!(
                "writing several rows of a table that its BEFORE trigger '{}' reads",
                self.trigger.def.name
            ),
            hint: Some(
                "write one row per statement, or check the rule in an AFTER trigger".to_owned(),
            ),
        })
    }
}
