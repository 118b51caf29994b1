//! Evaluates TRUNCATE. It reads no rows, so it is rejected wherever a delete depends on the row.

use kalam_engine::Table;
use kalam_model::TriggerEvent;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{SliceId, WriteSet};
use kalam_query_runtime::Error;

use super::PendingResult;
use super::owner_column::OwnerColumn;

pub(super) fn evaluate(
    env: &StatementEnv<'_>,
    table: &Table,
    write_set: &mut WriteSet,
    id: SliceId,
) -> Result<PendingResult, Error> {
    let name = &table.def.id;
    if env.caller.is_subject_to_policies(&table.def) {
        return Err(Error::permission_denied(format!(
            "TRUNCATE would bypass the policies of `{name}`, so use DELETE instead"
        )));
    }
    if env.caller.deletes_only_own_rows(&table.def)
        || OwnerColumn::of_delete(env, &table.def).is_some()
    {
        return Err(Error::permission_denied(format!(
            "TRUNCATE would delete other users' rows of `{name}`, so use DELETE instead"
        )));
    }
    if env.catalog().topics().captures_deletes(table.def.number) {
        return Err(Error::Unsupported {
            what: format!("TRUNCATE of `{name}`, whose deletes a topic captures,"),
            hint: Some("repeat DELETE … LIMIT, which publishes each deleted row".to_owned()),
        });
    }
    if table.def.has_trigger(TriggerEvent::Delete) {
        return Err(Error::Unsupported {
            what: format!("TRUNCATE of `{name}`, which has a DELETE trigger,"),
            hint: Some("repeat DELETE … LIMIT, which fires the trigger for each row".to_owned()),
        });
    }
    write_set.truncate(id)?;
    let result = env.message(format!("Table '{name}' truncated"));
    Ok(PendingResult::from_result(result))
}
