//! Looks up tables by name with the caller's permissions. A missing table and a hidden table produce the same error.

use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_model::{AccessDenied, Caller, Namespace, Scope, TableId, TableKind, Timestamp};
use kalam_sql::statement::TableRef;
use kalam_store::{Slice, SliceReader, Snapshot, stream_table};

use super::visibility;
use crate::error::Error;
use crate::error::agent::AgentError;
use crate::system;

/// Returns the fully qualified name, or `None` if a part of the name is malformed.
pub fn table_id(namespace: &Namespace, reference: &TableRef) -> Option<TableId> {
    let namespace = match &reference.namespace {
        Some(name) => Namespace::new(name).ok()?,
        None => namespace.clone(),
    };
    TableId::new(namespace, &reference.name).ok()
}

/// Returns whether a table has rows in a scope, whatever the caller may read.
pub fn has_rows(
    snapshot: &Snapshot,
    table: &Table,
    scope: &Scope,
    now: Timestamp,
) -> Result<bool, Error> {
    let slice = Slice::new(table.def.number, scope);
    if table.def.kind == TableKind::Stream {
        let floor = stream_table::floor_of(&table.def.options, now);
        return Ok(stream_table::oldest(snapshot, &slice, floor)?.is_some());
    }
    let reader = SliceReader::new(snapshot, &table.layouts, slice, now);
    Ok(reader.count_rows_up_to(0)?.is_none())
}

/// Returns the fully qualified name for an object that is about to be created. Fails if its namespace does not exist.
pub fn new_table_id(
    catalog: &Catalog,
    namespace: &Namespace,
    reference: &TableRef,
) -> Result<TableId, Error> {
    let namespace = match &reference.namespace {
        Some(name) => Namespace::new_for_user(name)?,
        None => Namespace::new_for_user(namespace.as_str())?,
    };
    if catalog.namespace(&namespace).is_none() {
        return Err(visibility::namespace_not_found(
            catalog,
            namespace.as_str(),
            |_| true,
        ));
    }
    Ok(TableId::new(namespace, &reference.name)?)
}

/// Returns the `TABLE_NOT_FOUND` error for a name as the statement wrote it.
pub fn not_found(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &Namespace,
    reference: &TableRef,
) -> Error {
    let namespace = reference.namespace.as_deref().unwrap_or(namespace.as_str());
    visibility::table_not_found(catalog, caller, namespace, &reference.name)
}

/// Returns the table if it is visible to the caller.
pub fn visible_table(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &Namespace,
    reference: &TableRef,
) -> Result<Arc<Table>, Error> {
    table_id(namespace, reference)
        .and_then(|id| catalog.table(&id))
        .filter(|table| caller.can_see(&table.def))
        .cloned()
        .ok_or_else(|| not_found(catalog, caller, namespace, reference))
}

/// Works like [`visible_table`], but fails unless each user has their own rows in the table.
pub fn per_user_table(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &Namespace,
    reference: &TableRef,
) -> Result<Arc<Table>, Error> {
    if let Some(view) = table_id(namespace, reference).and_then(|id| catalog.view(&id)) {
        let name = view.id.to_string();
        return Err(Error::IsView { name });
    }
    let table = visible_table(catalog, caller, namespace, reference)?;
    if table.def.has_one_scope() {
        return Err(Error::Sql(kalam_sql::Error::Invalid {
            message: format!("`{}` has no separate rows for each user", table.def.id),
            hint: Some("a plain statement reaches all rows of a SHARED or public STREAM table"),
        }));
    }
    Ok(table)
}

/// Returns the table and the scope that the caller reads in it, or `None` if the table is missing or hidden.
pub fn readable<'a>(
    catalog: &'a Catalog,
    caller: &Caller,
    id: &TableId,
) -> Option<(&'a Arc<Table>, Scope)> {
    let table = catalog.table(id)?;
    Some((table, caller.may_read(&table.def).ok()?))
}

/// Returns the scope that the caller writes in `table`. Fails if the caller may not write to it.
pub fn write_scope(catalog: &Catalog, caller: &Caller, table: &Table) -> Result<Scope, Error> {
    let id = &table.def.id;
    // An undo fires triggers again, so it would repeat their writes.
    if caller.agent.is_some() && caller.routine.is_some() {
        return Err(AgentError::RoutineWrite.into());
    }
    caller.may_write(&table.def).map_err(|denied| match denied {
        AccessDenied::Hidden => {
            visibility::table_not_found(catalog, caller, id.namespace.as_str(), &id.name)
        }
        AccessDenied::Forbidden => Error::PermissionDenied {
            action: format!("write to `{id}`"),
        },
    })
}

/// Returns the error for an INSERT, UPDATE or DELETE whose target is not a table. The error reveals a view or a system
/// table only to callers who may see it.
pub fn no_table_to_write(
    catalog: &Catalog,
    caller: &Caller,
    namespace: &Namespace,
    reference: &TableRef,
) -> Error {
    let id = table_id(namespace, reference);
    if let Some(view) = id.as_ref().and_then(|id| catalog.view(id))
        && visibility::sees_view(catalog, caller, view)
    {
        return Error::unsupported(format!("writing to the view `{}`", view.id));
    }
    match id {
        Some(id) if system::sees(caller, id.namespace.as_str(), &id.name) => {
            Error::PermissionDenied {
                action: format!("write to `{id}`"),
            }
        }
        _ => not_found(catalog, caller, namespace, reference),
    }
}
