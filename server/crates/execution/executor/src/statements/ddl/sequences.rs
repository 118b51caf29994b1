//! Gives the counters of columns the names and the starts of PostgreSQL's sequences.

use kalam_model::{Sequence, SerialCounter, TableDef};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_sql::statement::{NewColumn, NewIdentity, SequenceChange, TableRef};

use super::column_definition;

/// Stores the IDENTITY clause of the new column at `index`.
pub(super) fn define(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    index: usize,
    new: &NewColumn,
) -> Result<(), Error> {
    match &new.identity {
        Some(identity) => own(env, def, index, identity.sequence.as_ref(), Some(identity)),
        None => Ok(()),
    }
}

pub(super) fn change(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    index: usize,
    change: &SequenceChange,
) -> Result<(), Error> {
    let column = &def.columns[index];
    match change {
        SequenceChange::Own(name) => {
            return match def.options.sequences.get(&column.id) {
                None => own(env, def, index, Some(name), None),
                Some(owned) if owned.name == name.name && owned.identity.is_none() => Ok(()),
                Some(_) => Err(Error::definition(
                    &column.name,
                    "it already owns a sequence",
                )),
            };
        }
        SequenceChange::SetDefault(name) => {
            if !is_beside(env, def, name) || !is_owner(def, index, &name.name) {
                return Err(Error::Unsupported {
                    what: format!(
                        "the sequence '{}', which column '{}' does not own,",
                        name.name, column.name
                    ),
                    hint: Some(
                        "give each column its own sequence with ALTER SEQUENCE … OWNED BY"
                            .to_owned(),
                    ),
                });
            }
        }
        SequenceChange::SetIdentity(kind) => {
            let sequence = def.options.sequences.get_mut(&column.id);
            let Some(identity) = sequence.and_then(|one| one.identity.as_mut()) else {
                return Err(Error::definition(
                    &column.name,
                    "it is not an identity column",
                ));
            };
            *identity = *kind;
            return Ok(());
        }
        SequenceChange::AddIdentity(identity) => {
            if column.nullable || column.default.is_some() {
                return Err(Error::definition(
                    &column.name,
                    "an identity column must be NOT NULL, and cannot have a default",
                ));
            }
            let restart = SerialCounter {
                restart_version: def.schema_version,
                next: identity.start,
            };
            def.options.serial_restarts.insert(column.id, restart);
            own(env, def, index, identity.sequence.as_ref(), Some(identity))?;
        }
    }
    column_definition::set_default(
        env,
        &mut def.columns[index],
        &kalam_sql::parse_expr("nextval()")?,
    )
}

/// Removes the sequences of dropped columns, and those of identity columns that have lost their default.
pub(super) fn follow_column_changes(old: &TableDef, def: &mut TableDef) {
    def.options.sequences.retain(|id, sequence| {
        let column = def.columns.iter().find(|column| column.id == *id);
        column.is_some_and(|column| {
            sequence.identity.is_none()
                || column.is_serial()
                || old
                    .column(*id)
                    .is_none_or(|old| old.default == column.default)
        })
    });
}

fn own(
    env: &StatementEnv<'_>,
    def: &mut TableDef,
    index: usize,
    name: Option<&TableRef>,
    identity: Option<&NewIdentity>,
) -> Result<(), Error> {
    let (column, start) = (&def.columns[index], identity.map_or(1, |one| one.start));
    if Some(start) > column.serial_max() {
        let reason = format!(
            "a column of type {} cannot count from {start}",
            column.data_type
        );
        return Err(Error::definition(&column.name, reason));
    }
    if name.is_some_and(|name| name.namespace.is_some() && !is_beside(env, def, name)) {
        return Err(Error::definition(
            &column.name,
            "its sequence must be in the namespace of the table",
        ));
    }
    let sequence = Sequence {
        name: name.map_or_else(|| def.sequence(column).name, |name| name.name.clone()),
        start,
        identity: identity.map(|one| one.kind),
    };
    def.options.sequences.insert(column.id, sequence);
    Ok(())
}

fn is_owner(def: &TableDef, index: usize, name: &str) -> bool {
    let column = &def.columns[index];
    (column.is_serial() || def.options.sequences.contains_key(&column.id))
        && def.sequence(column).name == name
}

/// Returns whether a name is in the namespace of the table.
fn is_beside(env: &StatementEnv<'_>, def: &TableDef, name: &TableRef) -> bool {
    let namespace = name.namespace.as_deref().unwrap_or(env.namespace.as_str());
    env.catalog().public_schema().resolve(namespace) == def.id.namespace.as_str()
}
