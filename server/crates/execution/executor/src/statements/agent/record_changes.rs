//! Checks every row that an agent's statement has changed, makes sure that it can be undone, and adds its journal row.
//!
//! The check looks at the rows instead of the statement, because cascades bypass permissions.

use kalam_engine::{COMMAND_BYTES_MAX, Catalog, ReadView};
use kalam_link_core::SeqId;
use kalam_model::{AgentGrant, Caller, Mutation, Row, TableDef, TableWrite, Verb};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::error::agent::AgentError;
use kalam_store::Lookup;

use super::journal::{self, Change};
use super::table_version::{self, Provenance};
use super::undo;
use crate::statements::transaction::Transaction;

/// An upper bound on what a change adds to a commit besides its names and values: two mutations, the run's id and the provenance.
const CHANGE_BYTES: usize = 512;

/// `before` is the transaction's view without its writes.
pub(super) async fn record(
    env: &StatementEnv<'_>,
    grant: &AgentGrant,
    before: &ReadView,
    transaction: &mut Transaction,
) -> Result<(), Error> {
    let user = Caller::new(env.caller.user.clone(), env.caller.role);
    let env = &StatementEnv {
        caller: &user,
        ..env.clone()
    };
    let size = journal::size(env, transaction, &grant.run).await?;
    let left = (grant.rows_max as usize).saturating_sub(size.rows);
    let rows = transaction
        .writes()
        .map(|write| write.mutations.len())
        .sum();
    let mut changes = Vec::new();
    for write in transaction.writes() {
        check_verbs(&before.catalog, grant, write)?;
        if rows <= left {
            add_changes(env, before, write, &mut changes).await?;
        }
    }
    if rows > left {
        return Err(AgentError::Budget { rows, left }.into());
    }
    let bytes_max = env.state.limits.command_bytes_max.min(COMMAND_BYTES_MAX);
    let provenances = changes.iter().filter_map(Change::provenance);
    let bytes: usize = provenances.map(|own| own.undo_bytes).sum();
    if size.undo_bytes.saturating_add(bytes) > bytes_max {
        return Err(AgentError::UndoTooLarge { bytes_max }.into());
    }
    if !Box::pin(undo::rehearse(env, transaction, &changes)).await? {
        return Err(AgentError::Irreversible.into());
    }
    let end = (&*grant.run, size.last_position);
    journal::append(env, transaction, end, changes, "applied").await
}

fn check_verbs(catalog: &Catalog, grant: &AgentGrant, write: &TableWrite) -> Result<(), Error> {
    let table = catalog.table_by_number(write.table);
    let table = table.filter(|_| grant.tables.contains_key(&write.table));
    let def = &table.ok_or(AgentError::HiddenCascade)?.def;
    let table = def.id.clone();
    for mutation in &write.mutations {
        let verb = match mutation {
            Mutation::Insert { .. } => Verb::Insert,
            Mutation::Update { .. } => Verb::Update,
            Mutation::Delete { .. } => Verb::Delete,
            Mutation::Truncate | Mutation::InsertEncoded { .. } => {
                return Err(AgentError::Statement.into());
            }
        };
        if !grant.allows(write.table, verb) {
            return Err(AgentError::Verb { verb, table }.into());
        }
    }
    // The table may have changed since the token was issued.
    match AgentGrant::obstacle_to_undo(def) {
        Some(obstacle) => Err(AgentError::Unwritable { table, obstacle }.into()),
        None => Ok(()),
    }
}

async fn add_changes(
    env: &StatementEnv<'_>,
    before: &ReadView,
    write: &TableWrite,
    changes: &mut Vec<Change>,
) -> Result<(), Error> {
    const MISSING: Error = Error::internal("a changed row is missing");
    let table = before.catalog.table_by_number(write.table).ok_or(MISSING)?;
    let mut stored = Lookup::new(env.permissions(before).reader(table, env.now).await?);
    let versions = write.mutations.iter().map(|mutation| match mutation {
        Mutation::Update { old_seq, row, .. } => (Some(*old_seq), Some(row)),
        Mutation::Delete { old_seq, .. } => (Some(*old_seq), None),
        Mutation::Insert { row } => (None, Some(row)),
        Mutation::Truncate | Mutation::InsertEncoded { .. } => (None, None),
    });
    let old_seqs = Vec::from_iter(versions.clone().filter_map(|(old_seq, _)| old_seq));
    let (def, mut upcoming) = (&*table.def, old_seqs.as_slice());
    for (old_seq, new) in versions {
        let mut old = None;
        if let Some(seq) = old_seq {
            upcoming = &upcoming[1..];
            let found = env.read_with_deadline(stored.by_seq(seq, upcoming)).await?;
            old = Some(found.ok_or(MISSING)?);
        }
        let mut columns = Vec::from_iter(0..def.columns.len());
        if let (Some(old), Some(new)) = (&old, new) {
            columns.retain(|at| !journal::is_same(&old.0[*at], &new.0[*at]));
            check_reversible(env, &before.catalog, def, &columns)?;
        }
        let values = |row: &Row| journal::encode(def, row, columns.iter().copied());
        let key = journal::encode(def, old.as_ref().or(new).ok_or(MISSING)?, def.key_indexes());
        let (name, old_values, new_values) = (
            def.id.to_string(),
            old.as_ref().map(values),
            new.map(values),
        );
        // An undo either restores the row, or rewrites the journal row to keep it.
        let journal_bytes: usize = old_values.iter().chain(&new_values).map(String::len).sum();
        let bytes = journal_bytes.max(old.as_ref().map_or(0, Row::encoded_bytes));
        let updated = new.filter(|_| old.is_some());
        let provenance = Provenance {
            time: env.now.0,
            origin: def.origin().0,
            schema_version: def.schema_version,
            conversions: table_version::conversions(def),
            written_ms: old_seq.map_or(0, SeqId::unix_ms),
            row_hash: updated.map_or(0, |row| table_version::row_hash(def, row, 0..row.0.len())),
            undo_bytes: bytes + name.len() + key.len() + CHANGE_BYTES,
        };
        changes.push(Change {
            table_name: name,
            table_version: provenance.table_version(def),
            row_key: key,
            old_values,
            new_values,
            time_ms: env.now.unix_ms(),
        });
    }
    Ok(())
}

/// Rejects a change to a referenced column, whose reversal would cascade to the user's later rows. Also rejects a cascade to
/// a protected column, which the user could not set back.
fn check_reversible(
    env: &StatementEnv<'_>,
    catalog: &Catalog,
    def: &TableDef,
    changed: &[usize],
) -> Result<(), Error> {
    let links = catalog.foreign_keys().referencing(def.number);
    let is_irreversible = |at: &&usize| {
        let id = def.columns[**at].id;
        (links.iter()).any(|link| link.to_parent.referenced().contains(at))
            || (!env.caller.may_update(def, id)
                && def.foreign_keys().any(|(_, key)| key.columns.contains(&id)))
    };
    changed.iter().find(is_irreversible).map_or(Ok(()), |at| {
        let (table, column) = (def.id.clone(), def.columns[*at].name.clone());
        Err(AgentError::ForeignKeyColumn { table, column }.into())
    })
}
