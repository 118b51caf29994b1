//! A schema and a session for the tests.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_model::{
    Caller, ColumnDef, ColumnId, Constraint, ConstraintRule, ConstraintState, DataType, ForeignKey,
    Namespace, OnDelete, Role, TableDef, TableId, TableKind, TableNumber, TableOptions, Timestamp,
    UserId, Value,
};

use crate::catalog::{CatalogQuery, LockRequest, Result, Schema, Session, Table};
use crate::protocol::Error;
use crate::protocol::error::sqlstate;
use crate::protocol::settings::Scope;

#[derive(Default)]
pub(crate) struct TestSession {
    pub settings: BTreeMap<String, String>,
    pub locks: Vec<LockRequest>,
    /// The number of checks for an interrupt, which is proportional to the work of the queries.
    pub checks: Cell<usize>,
    pub cancel_at_check: Option<usize>,
}

/// Checks the rows of a query, or its SQLSTATE.
#[track_caller]
pub(crate) fn check(sql: &str, expected: &str) {
    let result = run(&schema(2), &mut TestSession::default(), sql);
    let actual = result.as_deref().unwrap_or_else(|error| error.code);
    assert_eq!(actual, expected, "{sql:.200}: {result:?}");
}

pub(crate) fn run(schema: &Schema, session: &mut TestSession, sql: &str) -> Result<String> {
    let query = CatalogQuery::parse(sql, sql)?.expect("a catalog query");
    let rows = query.run(schema, session, &[], &[], 64 << 20)?;
    let lines = rows.iter().map(|row| {
        Vec::from_iter(row.iter().map(|value| value.as_deref().unwrap_or("NULL"))).join("|")
    });
    Ok(Vec::from_iter(lines).join("\n"))
}

/// Returns the tables `t0`, `t1` and so on, as the user `alice` sees them. Each references the table before it.
pub(crate) fn schema(tables: u32) -> Schema {
    Schema {
        caller: Caller::new(UserId::new("alice").unwrap(), Role::User),
        session_user: UserId::new("backend").unwrap(),
        namespaces: Vec::new(),
        current_namespace: Namespace::default_namespace(),
        default_is_public: true,
        tables: (0..tables).map(table).collect(),
        views: Vec::new(),
        routines: Vec::new(),
    }
}

fn table(number: u32) -> Table {
    let column = |id| ColumnDef {
        id: ColumnId(id),
        name: format!("c{id}"),
        data_type: DataType::Int,
        nullable: id > 0,
        default: (id == 0).then(|| "nextval()".to_owned()),
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Null,
        comment: None,
    };
    let key = ForeignKey {
        columns: vec![ColumnId(1)],
        parent: TableNumber(number.saturating_sub(1)),
        on_delete: OnDelete::Cascade,
        on_update: None,
        deferral: None,
        unique_columns: Vec::new(),
    };
    let def = TableDef {
        number: TableNumber(number),
        id: TableId::new(Namespace::default_namespace(), &format!("t{number}")).unwrap(),
        kind: TableKind::Shared,
        columns: (0..4).map(column).collect(),
        primary_key: vec![ColumnId(0)],
        options: TableOptions::default(),
        policies: None,
        triggers: Vec::new(),
        schema_version: 1,
        next_column: ColumnId(4),
        comment: None,
        created_at: Timestamp(0),
        updated_at: Timestamp(0),
        constraints: vec![Constraint {
            name: format!("t{number}_fkey"),
            rule: ConstraintRule::ForeignKey(key),
            state: ConstraintState::Valid,
        }],
    };
    Table {
        def: Arc::new(def),
        indexes: Vec::new(),
    }
}

impl Session for TestSession {
    fn run_after_query(&mut self, sql: String) -> Result<()> {
        Err(Error::unsupported(sql))
    }

    fn setting(&self, name: &str) -> Option<String> {
        self.settings.get(name).cloned()
    }

    fn settings(&self) -> Vec<(String, String)> {
        self.settings.clone().into_iter().collect()
    }

    fn set_setting(&mut self, name: &str, value: &str, _: Scope) -> Result<()> {
        self.settings.insert(name.to_owned(), value.to_owned());
        Ok(())
    }

    fn now(&self) -> kalam_model::Timestamp {
        kalam_model::Timestamp(0)
    }

    fn backend_pid(&self) -> i32 {
        1
    }

    fn advisory_lock(&mut self, request: LockRequest) -> Result<bool> {
        self.locks.push(request);
        Ok(true)
    }

    fn check_interrupt(&self) -> Result<()> {
        self.checks.update(|count| count + 1);
        if self.cancel_at_check == Some(self.checks.get()) {
            return Err(Error::new(sqlstate::QUERY_CANCELED, "cancelled"));
        }
        Ok(())
    }
}
