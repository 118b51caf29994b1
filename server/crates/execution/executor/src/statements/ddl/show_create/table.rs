//! The statements that recreate one table, with its comments, indexes, constraints, privileges and policies.

use kalam_engine::{Catalog, Table};
use kalam_link_core::quote::literal;
use kalam_model::{
    AccessLevel, Caller, ColumnDef, ConstraintKind, Identity, IndexColumn, IndexDef, IndexOrigin,
    Policy, Sequence, TableDef, TableKind, TableOptions, UpdatableColumns, WriteLevel,
};
use kalam_query_runtime::Error;
use kalam_query_runtime::system::constraints;

use kalam_routines::policy_expansion::with_qualified_tables;
use kalam_sql::sql_text::{identifier, qualified};

/// The statements of one table, without semicolons.
pub(crate) struct TableStatements {
    /// The statements that depend on no other table.
    pub definition: Vec<String>,
    pub foreign_keys: Vec<String>,
}

pub(crate) fn statements(catalog: &Catalog, caller: &Caller, table: &Table) -> TableStatements {
    let def = &*table.def;
    let name = qualified(&def.id);
    let mut elements = Vec::from_iter(def.visible_columns().iter().map(|one| column(def, one)));
    let (mut foreign_keys, mut unvalidated_checks) = (Vec::new(), Vec::new());
    let mut described = constraints::describe(catalog, caller, table);
    described.sort_by_cached_key(|constraint| older_foreign_keys(def, &constraint.name));
    for constraint in described {
        let named = format!(
            "CONSTRAINT {} {}",
            identifier(&constraint.name),
            constraint.definition
        );
        match constraint.kind {
            ConstraintKind::ForeignKey if caller.agent.is_some() && constraint.parent.is_none() => {
            }
            ConstraintKind::ForeignKey => {
                foreign_keys.push(format!("ALTER TABLE {name} ADD {named}"))
            }
            // CREATE TABLE would validate the constraint.
            ConstraintKind::Check if !constraint.is_validated => {
                unvalidated_checks.push(format!("ALTER TABLE {name} ADD {named}"));
            }
            ConstraintKind::PrimaryKey if constraint.name == format!("{}_pkey", def.id.name) => {
                elements.push(constraint.definition);
            }
            _ => elements.push(named),
        }
    }
    let (kind, elements) = (def.kind, elements.join(",\n  "));
    let mut definition = vec![format!(
        "CREATE {kind} TABLE {name} (\n  {elements}\n){}",
        with_clause(def)
    )];
    definition.extend(unvalidated_checks);
    definition.extend(owned_sequences(def));
    definition.extend(comments(def));
    definition.extend(privileges(def));
    let mut indexes = Vec::from_iter(&table.indexes);
    indexes.retain(|index| index.origin == IndexOrigin::Statement);
    indexes.sort_by_cached_key(|index| (older_text_indexes(table, index), index.name.clone()));
    definition.extend(indexes.into_iter().map(|index| create_index(def, index)));
    TableStatements {
        definition,
        foreign_keys,
    }
}

/// Returns the statements that set the defaults which call routines, because those may be created after the table.
pub(super) fn routine_defaults(table: &Table) -> Vec<String> {
    let set = |position: &usize| {
        let column = &table.def.columns[*position];
        Some(format!(
            "ALTER TABLE {} ALTER COLUMN {} SET DEFAULT {}",
            qualified(&table.def.id),
            identifier(&column.name),
            column.default.as_ref()?
        ))
    };
    table.routine_defaults().iter().filter_map(set).collect()
}

pub(super) fn enable_row_security(def: &TableDef) -> String {
    format!(
        "ALTER TABLE {} ENABLE ROW LEVEL SECURITY",
        qualified(&def.id)
    )
}

pub(super) fn policy(def: &TableDef, policy: &Policy) -> Result<String, Error> {
    let mut sql = policy_header(def, policy);
    for (clause, condition) in [("USING", &policy.using), ("WITH CHECK", &policy.check)] {
        if let Some(condition) = condition {
            sql += &format!("\n  {clause} ({})", with_qualified_tables(condition)?);
        }
    }
    let protection = match policy.expansion.is_default {
        true => ", protect_negations = true",
        false => "",
    };
    if policy.expansion.is_recursive {
        sql += "\n  WITH (security_invoker = false)";
    } else if policy.expansion.is_auto {
        sql += &format!("\n  WITH (security_invoker = auto{protection})");
    } else if let Some(value) = policy.expansion.security_invoker {
        sql += &format!("\n  WITH (security_invoker = {value}{protection})");
    } else if policy.member_queries().next().is_some() {
        // A stored policy without a mode bypasses other policies, unlike a new one.
        sql += "\n  WITH (security_invoker = false)";
    }
    Ok(sql)
}

/// Returns a replacement for a policy that no row satisfies.
pub(super) fn denying_policy(def: &TableDef, policy: &Policy) -> String {
    let clause = if policy.using.is_some() {
        "USING"
    } else {
        "WITH CHECK"
    };
    format!("{}\n  {clause} (false)", policy_header(def, policy))
}

fn policy_header(def: &TableDef, policy: &Policy) -> String {
    let (name, table) = (identifier(&policy.name), qualified(&def.id));
    let kind = if policy.is_restrictive {
        " AS RESTRICTIVE"
    } else {
        ""
    };
    format!(
        "CREATE POLICY {name} ON {table}{kind} FOR {}",
        policy.command
    )
}

fn column(def: &TableDef, column: &ColumnDef) -> String {
    let mut sql = format!("{} {:#}", identifier(&column.name), column.column_type());
    if !column.nullable {
        sql += " NOT NULL";
    }
    if let Some(Sequence {
        name,
        start,
        identity: Some(identity),
    }) = def.options.sequences.get(&column.id)
        && column.is_serial()
    {
        let kind = match identity {
            Identity::Always => "ALWAYS",
            Identity::ByDefault => "BY DEFAULT",
        };
        sql += &format!(
            " GENERATED {kind} AS IDENTITY (SEQUENCE NAME {} START WITH {start})",
            identifier(name)
        );
    } else if def.identity(column) == Some(Identity::Always) {
        // Without options, a BIGINT identity generates snowflake ids.
        sql += " GENERATED ALWAYS AS IDENTITY";
    } else if let Some(default) = column
        .default
        .as_ref()
        .filter(|_| kalam_sql::default_calls(column).is_empty())
    {
        sql += &format!(
            " {}{default}",
            if column.generation().is_some() {
                ""
            } else {
                "DEFAULT "
            }
        );
    }
    sql
}

fn owned_sequences(def: &TableDef) -> impl Iterator<Item = String> {
    def.columns.iter().filter_map(|column| {
        let sequence = def
            .options
            .sequences
            .get(&column.id)
            .filter(|one| one.identity.is_none())?;
        let [namespace, name, column] =
            [def.id.namespace.as_str(), &sequence.name, &column.name].map(identifier);
        Some(format!(
            "CREATE SEQUENCE {namespace}.{name} OWNED BY {}.{column}",
            qualified(&def.id)
        ))
    })
}

/// Returns the options that differ from their defaults.
fn with_clause(def: &TableDef) -> String {
    let TableOptions {
        storage_id,
        flush_policy,
        deleted_retention_hours: hours,
        ttl_seconds,
        access_level,
        use_user_storage,
        deletes_on_disconnect,
        retention_seconds,
        on_purge,
        owner_check,
        ..
    } = &def.options;
    let write_level = def.write_level();
    let default_write_level = match def.kind {
        TableKind::Shared => WriteLevel::Service,
        TableKind::User | TableKind::Stream => WriteLevel::Public,
    };
    let options = [
        ttl_seconds.map(|seconds| format!("TTL_SECONDS={seconds}")),
        deletes_on_disconnect.then(|| "ON_DISCONNECT='DELETE'".to_owned()),
        (*access_level != AccessLevel::default()).then(|| format!("ACCESS_LEVEL='{access_level}'")),
        (write_level != default_write_level).then(|| format!("WRITE_LEVEL='{write_level}'")),
        def.owner_position()
            .map(|at| format!("OWNER_COLUMN={}", literal(&def.columns[at].name))),
        on_purge.map(|action| format!("ON_PURGE='{action}'")),
        (!owner_check.is_caller()).then(|| format!("OWNER_CHECK='{owner_check}'")),
        retention_seconds.map(|seconds| format!("RETENTION_SECONDS={seconds}")),
        flush_policy.map(|policy| format!("FLUSH_POLICY='{policy}'")),
        (storage_id != TableOptions::LOCAL_STORAGE)
            .then(|| format!("STORAGE_ID={}", literal(storage_id))),
        use_user_storage.then(|| "USE_USER_STORAGE=true".to_owned()),
        (*hours != TableOptions::DELETED_RETENTION_HOURS_DEFAULT)
            .then(|| format!("DELETED_RETENTION_HOURS={hours}")),
    ];
    let options = Vec::from_iter(options.into_iter().flatten());
    if options.is_empty() {
        return String::new();
    }
    format!(" WITH ({})", options.join(", "))
}

fn comments(def: &TableDef) -> Vec<String> {
    let table = qualified(&def.id);
    let mut statements = Vec::new();
    if let Some(comment) = &def.comment {
        statements.push(format!("COMMENT ON TABLE {table} IS {}", literal(comment)));
    }
    for column in &def.columns {
        if let Some(comment) = &column.comment {
            let (name, comment) = (identifier(&column.name), literal(comment));
            statements.push(format!("COMMENT ON COLUMN {table}.{name} IS {comment}"));
        }
    }
    statements
}

fn privileges(def: &TableDef) -> Vec<String> {
    let (table, privileges) = (qualified(&def.id), &def.options.updatable_columns);
    let (UpdatableColumns::AllExcept(ids) | UpdatableColumns::Only(ids)) = privileges;
    let columns = def
        .visible_columns()
        .iter()
        .filter(|column| ids.contains(&column.id));
    let columns = Vec::from_iter(columns.map(|column| identifier(&column.name))).join(", ");
    let revoke_all = format!("REVOKE UPDATE ON {table} FROM user");
    match (privileges, columns.is_empty()) {
        (UpdatableColumns::AllExcept(_), true) => Vec::new(),
        (UpdatableColumns::AllExcept(_), false) => {
            vec![format!("REVOKE UPDATE ({columns}) ON {table} FROM user")]
        }
        (UpdatableColumns::Only(_), true) => vec![revoke_all],
        (UpdatableColumns::Only(_), false) => {
            vec![
                revoke_all,
                format!("GRANT UPDATE ({columns}) ON {table} TO user"),
            ]
        }
    }
}

/// Counts the foreign keys that must be created before the constraint `name`, because the oldest on the same columns decides a delete.
fn older_foreign_keys(def: &TableDef, name: &str) -> usize {
    let Some((_, own)) = def.foreign_keys().find(|(one, _)| one.name == name) else {
        return 0;
    };
    def.foreign_keys()
        .take_while(|(one, _)| one.name != name)
        .filter(|(_, key)| (key.parent, &key.columns) == (own.parent, &own.columns))
        .count()
}

/// Counts the full-text indexes that must be created before `index`, because a search uses a column's oldest one.
fn older_text_indexes(table: &Table, index: &IndexDef) -> usize {
    let is_rival =
        |other: &IndexDef| other.method.analyzer().is_some() && other.columns == index.columns;
    table
        .indexes
        .iter()
        .filter(|other| is_rival(index) && is_rival(other) && other.number.0 < index.number.0)
        .count()
}

fn create_index(def: &TableDef, index: &IndexDef) -> String {
    let element = |(column, indexed): (&ColumnDef, &IndexColumn)| {
        identifier(&column.name) + if indexed.is_descending { " DESC" } else { "" }
    };
    let columns = Vec::from_iter(index.columns_of(def).zip(&index.columns).map(element));
    let method = if index.method.is_btree() {
        String::new()
    } else {
        format!(" USING {}", index.method.name())
    };
    let options = index
        .method
        .analyzer()
        .map(|analyzer| format!(" WITH (LANGUAGE = '{}')", analyzer.language()))
        .unwrap_or_default();
    let included = index.included_columns(def);
    let include = match Vec::from_iter(included.map(|column| identifier(&column.name))).as_slice() {
        [] => String::new(),
        names => format!(" INCLUDE ({})", names.join(", ")),
    };
    let rest = match kalam_sql::declared_index(index, def) {
        Some(declared) => format!(" {}", declared.to_sql(identifier, &include)),
        None => format!("{method} ({}){include}{options}", columns.join(", ")),
    };
    format!(
        "CREATE {}INDEX {} ON {}{rest}",
        if index.is_unique { "UNIQUE " } else { "" },
        identifier(&index.name),
        qualified(&def.id),
    )
}
