//! Evaluates a statement whose WITH clause contains writes: `WITH moved AS (DELETE … RETURNING *) INSERT …`.
//!
//! As in PostgreSQL, all parts read the same snapshot, and see each other's effects only through RETURNING. They fill one
//! write set, so they commit atomically.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use kalam_engine::{Catalog, Table};
use kalam_link_core::BytesEncoding;
use kalam_model::{Scope, TableNumber};
use kalam_query::read;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::WriteSet;
use kalam_query_runtime::context::statement_context::CteResult;
use kalam_query_runtime::output::arrow_conversion::batch_of;
use kalam_query_runtime::{Error, OutputMemory};
use kalam_sql::statement::Statement;
use serde_json::value::RawValue;

use super::pending_result::decode;
use super::{PendingResult, Step, cascade, evaluate_write, target};

/// The number of returned rows that are converted at a time.
const BATCH_ROWS: usize = 1_024;

/// The table that one part of the statement writes.
struct WrittenTable {
    table: Arc<Table>,
    scope: Scope,
    is_delete: bool,
}

/// Evaluates every part, and returns the result of the last one.
pub(super) async fn evaluate(
    step: &Step<'_>,
    write_set: &mut WriteSet,
) -> Result<PendingResult, Error> {
    let env = &step.env;
    let parts = step.prepared.cte_parts(step.statement);
    let Some((main, writes)) = parts.split_last() else {
        return Err(Error::internal("a WITH statement has no parts"));
    };
    let mut tables = Vec::with_capacity(parts.len());
    for part in parts {
        tables.extend(written_table(&Step::new(env.clone(), part))?);
    }
    check_disjoint(&env.catalog(), &tables)?;
    let memory = env.state.runner.output_memory(env.caller);
    let (mut returned, mut budget) = (Vec::new(), env.result_budget);
    for write in writes {
        let mut part = Step::new(env.clone(), write);
        part.env.cte_results = &returned;
        part.env.result_budget = budget;
        part.env.meta.settings.bytes = BytesEncoding::default();
        let result = evaluate_write(&part, write_set, None).await?;
        result.charge(&mut budget);
        returned.push(returned_rows(env, &result, &memory).await?);
    }
    let mut main = Step::new(env.clone(), main);
    main.env.cte_results = &returned;
    let result = match main.statement {
        Statement::Select(_) => {
            PendingResult::from_result(read::run(&main.env, main.prepared, main.statement).await?)
        }
        _ => evaluate_write(&main, write_set, None).await?,
    };
    write_set.check_inserted_keys()?;
    for written in &tables {
        cascade::expand(env, &written.table, &written.scope, write_set).await?;
    }
    Ok(result)
}

fn written_table(part: &Step<'_>) -> Result<Option<WrittenTable>, Error> {
    let Some(reference) = part.statement.written_table() else {
        return Ok(None);
    };
    let (table, scope) = target(part, reference)?;
    Ok(Some(WrittenTable {
        table,
        scope,
        is_delete: matches!(part.statement, Statement::Delete(_)),
    }))
}

/// Fails if two parts, or their cascades, could change the same row. Each part finds its rows in the snapshot, so one
/// of them would undo the other's change. A cascade may delete a row that another part deletes too.
fn check_disjoint(catalog: &Catalog, tables: &[WrittenTable]) -> Result<(), Error> {
    let parents = tables
        .iter()
        .map(|written| (written.table.def.number, written.is_delete));
    let cascaded = cascaded_tables(catalog, parents.collect());
    let mut seen = BTreeSet::new();
    for written in tables {
        let def = &written.table.def;
        if !seen.insert(def.number) || (!written.is_delete && cascaded.contains(&def.number)) {
            return Err(Error::Unsupported {
                what: format!("writing `{}` twice in one statement", def.id),
                hint: Some("use separate statements in a transaction".to_owned()),
            });
        }
    }
    Ok(())
}

/// Returns the tables that writes to `parents` can change through foreign keys. Each parent has whether its rows can be deleted.
fn cascaded_tables(
    catalog: &Catalog,
    mut parents: Vec<(TableNumber, bool)>,
) -> BTreeSet<TableNumber> {
    let mut children = BTreeSet::new();
    while let Some((parent, is_delete)) = parents.pop() {
        for link in catalog.foreign_keys().referencing(parent) {
            let child = (link.child_number(), is_delete);
            if (link.on_update.changes_children() || is_delete && link.changes_children())
                && children.insert(child)
            {
                parents.push(child);
            }
        }
    }
    children.into_iter().map(|(table, _)| table).collect()
}

/// Converts the RETURNING rows of a write to a table that the planner can read.
async fn returned_rows(
    env: &StatementEnv<'_>,
    result: &PendingResult,
    memory: &OutputMemory,
) -> Result<CteResult, Error> {
    if result.has_placeholders() {
        return Err(Error::unsupported(
            "RETURNING the `_seq` of an uncommitted row inside WITH",
        ));
    }
    let (fields, encoded) = result.returned();
    let rows: Vec<&RawValue> = serde_json::from_slice(&encoded).map_err(Error::library)?;
    let mut batches: Vec<RecordBatch> = Vec::new();
    for chunk in rows.chunks(BATCH_ROWS) {
        let values = chunk.iter().map(|row| decode(fields, row));
        let (_, batch) = batch_of(fields, &values.collect::<Result<Vec<_>, _>>()?)?;
        memory.try_grow(batch.get_array_memory_size())?;
        batches.push(batch);
        env.check_time()?;
        tokio::task::yield_now().await;
    }
    CteResult::new(fields, batches)
}
