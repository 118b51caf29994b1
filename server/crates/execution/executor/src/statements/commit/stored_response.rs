//! Builds the stored response of an idempotent write, from which the rows of STREAM tables are removed after their TTL.

use std::collections::BTreeSet;

use kalam_model::{ExpiringAnswer, RequestRecord, TableId, Timestamp};
use kalam_query::request::idempotency::{RequestKey, RequestSlots, WriteResult};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::names::{table_lookup, visibility};
use kalam_sql::statement::{Statement, Write};

use super::CommitUnit;
use crate::statements::dml::Step;
use crate::statements::routines::Reach;

const NOTICE: &str =
    "Notice: the request was applied earlier, and the STREAM rows of its result have expired";

/// Returns the record for the results of the unit's steps.
pub(crate) fn record(
    unit: CommitUnit<'_>,
    (key, slots): (&RequestKey, RequestSlots),
    results: &[WriteResult],
) -> RequestRecord {
    let mut record = key.record(slots.current, results);
    let steps = unit.steps().iter().zip(results);
    let ttls = Vec::from_iter(steps.map(|(step, result)| shortest_ttl_seconds(step, result)));
    if let Some(ttl_seconds) = ttls.iter().flatten().min() {
        let lasting = Vec::from_iter(results.iter().zip(&ttls).map(|(result, ttl)| match ttl {
            Some(_) => without_rows(result),
            None => result.clone(),
        }));
        record.expiring = Some(Box::new(ExpiringAnswer {
            until: Timestamp::now().plus_ms(u64::from(*ttl_seconds) * 1_000),
            answer: std::mem::replace(&mut record.answer, WriteResult::encode_all(&lasting)),
        }));
    }
    record
}

/// Returns the shortest TTL of the STREAM tables whose rows can be in the result, directly or through views.
fn shortest_ttl_seconds(step: &Step<'_>, result: &WriteResult) -> Option<u32> {
    if result.rows.is_empty() {
        return None;
    }
    let catalog = step.env.catalog();
    let (mut pending, mut seen) = (sources(&step.env, step.statement), BTreeSet::new());
    if let Statement::Call(_) = step.statement {
        pending.extend(
            Reach::of(&step.env, step.prepared)
                .accesses()
                .flat_map(|access| access.tables().cloned()),
        );
    }
    while let Some(id) = pending.pop() {
        if seen.insert(id.clone())
            && let Some(view) = catalog.view(&id)
            && let Ok(query) = kalam_sql::parse_query(&view.query)
        {
            pending.extend(visibility::named_relations(&query, &id.namespace));
        }
    }
    seen.iter()
        .filter_map(|id| catalog.table(id)?.def.options.ttl_seconds)
        .min()
}

/// Returns the tables and views from which a statement can return values.
#[deny(clippy::wildcard_enum_match_arm)]
fn sources(env: &StatementEnv<'_>, statement: &Statement) -> Vec<TableId> {
    if let Statement::Select(query) = statement {
        return Vec::from_iter(visibility::named_relations(query, &env.namespace));
    }
    let joined = match statement.as_write() {
        Some(Write::Ctes(writes)) => {
            return Vec::from_iter(writes.parts.iter().flat_map(|part| sources(env, part)));
        }
        Some(Write::Update(update)) => Some(&update.sources),
        Some(Write::Delete(delete)) => Some(&delete.sources),
        Some(Write::Insert(_) | Write::Truncate(_) | Write::Call(_)) | None => None,
    };
    let names = joined.into_iter().flat_map(|joined| {
        [
            visibility::relations(&joined.with),
            visibility::relations(&joined.from),
        ]
        .concat()
    });
    names
        .filter_map(|name| visibility::relation_id(&name, &env.namespace))
        .chain(
            statement
                .written_table()
                .and_then(|table| table_lookup::table_id(&env.namespace, table)),
        )
        .collect()
}

fn without_rows(result: &WriteResult) -> WriteResult {
    WriteResult {
        message: Some(match &result.message {
            Some(message) => format!("{message}. {NOTICE}"),
            None => NOTICE.to_owned(),
        }),
        row_count: result.row_count,
        as_user: result.as_user.clone(),
        schema: result.schema.clone(),
        rows: String::new(),
        holes: Vec::new(),
        notices: Vec::new(),
        memory: None.into(),
    }
}
