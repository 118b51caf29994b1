//! Tests of the public API. The server's tests compare query results with PostgreSQL's.

mod fixture;
mod limits;

use std::sync::Arc;

use kalam_model::{Policy, PolicyCommand, Role, Timestamp};

use crate::catalog::relations::system_relations;
use crate::catalog::{CatalogQuery, LockKey, LockRequest};
use crate::protocol::Type;
use crate::protocol::settings::Scope;
use fixture::{TestSession, check, run, schema};

#[test]
fn ordinary_statements_are_not_catalog_queries() {
    for sql in [
        "",
        "SELECT 1",
        "SELECT now(), current_user",
        "SELECT version, pg_class FROM pg_foo",
        "SELECT 'pg_class' -- version()",
        "SELECT 1 AS pg_type",
        "SELECT * FROM app.pg_class",
        "SELECT version() FROM notes",
        "WITH pg_class AS (SELECT 1) SELECT * FROM pg_class",
        "SELECT * EXCLUDE (pg_type) FROM notes",
        "INSERT INTO notes VALUES (version())",
    ] {
        assert!(CatalogQuery::parse(sql, sql).unwrap().is_none(), "{sql}");
    }
}

#[test]
fn session_functions_and_casts_need_no_relation() {
    check("SELECT current_catalog", "kalamdb");
    check("select CURRENT_SCHEMA;", "public");
    check("SELECT session_user, current_user", "backend|alice");
    check("SELECT version() ~ '^PostgreSQL 15.0 .KalamDB'", "t");
    check("SELECT CAST('default.t1' AS regclass)", "t1");
    check(
        "SELECT 'vector'::regtype::oid, format_type(16000, 3), to_regtype('_vector'), now()",
        "16000|vector(3)|vector[]|1970-01-01 00:00:00+00",
    );
}

#[test]
fn library_functions_accept_the_types_of_the_catalog() {
    for (call, expected) in [
        (
            "format('%I %L %s %s', 'user', NULL, 1259::regclass, true)",
            "\"user\" NULL pg_class t",
        ),
        ("concat(true, NULL, 1, ARRAY[2])", "t1{2}"),
        ("substr(datname, 2::int2, 3)", "ala"),
        (
            "json_build_object('a', 1::oid, 'b', json_build_object(2, true))",
            r#"{"a" : "1", "b" : {"2" : true}}"#,
        ),
        ("substr(datname, 1, -1)", "22023"),
        ("repeat(datname, 1000000)", "54000"),
    ] {
        check(&format!("SELECT {call} FROM pg_database"), expected);
    }
}

#[test]
fn unimplemented_features_are_rejected() {
    for sql in [
        "SELECT 1 FROM pg_class, notes",
        "SELECT 1 FROM pg_catalog.pg_authid",
        "SELECT 1 FROM pg_class FOR UPDATE",
        "SELECT 1 INTO copy FROM pg_class",
        "SELECT 1 FROM pg_class FETCH FIRST 1 ROW ONLY",
        "SELECT 1 FROM pg_class c TABLESAMPLE SYSTEM (1)",
        "SELECT 1 FROM pg_class FULL JOIN pg_am ON true",
        "SELECT 1 FROM pg_class NATURAL JOIN pg_am",
        "SELECT count(*) OVER () FROM pg_class",
        "SELECT 1 FROM pg_class GROUP BY ROLLUP (oid)",
        "SELECT lower(DISTINCT relname) FROM pg_class",
        "SELECT relname::varchar(2) FROM pg_class",
        "SELECT reltuples / 2 FROM pg_class",
        "SELECT relname COLLATE \"de_DE\" FROM pg_class",
        "SELECT (SELECT max(relname)) FROM pg_class",
        "SELECT pg_advisory_lock(1) FROM pg_class LIMIT 1",
        "WITH d AS (DELETE FROM pg_class) SELECT version()",
    ] {
        check(sql, "0A000");
    }
}

#[test]
fn parameter_types_are_declared_or_inferred() {
    let sql = "SELECT $1, relname FROM pg_class WHERE oid = $2 AND relname = ANY ($3) AND relnatts = $4 LIMIT $5";
    let query = CatalogQuery::parse(sql, sql).unwrap().unwrap();
    let (types, columns) = query
        .describe(&[None, None, None, Some(Type::INT4)])
        .unwrap();
    assert_eq!(
        types,
        [
            Type::TEXT,
            Type::OID,
            Type::NAME_ARRAY,
            Type::INT4,
            Type::INT8
        ]
    );
    assert_eq!(columns[1].pg_type, Type::NAME);
    let params = ["x", "1259", "{a,pg_class}", "33", "1"].map(|text| Some(text.to_owned()));
    let run = |params| {
        query.run(
            &schema(0),
            &mut TestSession::default(),
            &types,
            params,
            usize::MAX,
        )
    };
    assert_eq!(run(&params).unwrap()[0][1].as_deref(), Some("pg_class"));
    assert_eq!(run(&params[1..]).unwrap_err().code, "08P01");
}

#[test]
fn side_effects_happen_once_per_row() {
    let (lock, single) = (
        LockRequest::TryLock(LockKey::Pair(1, 2), Scope::Transaction),
        LockKey::Single(7),
    );
    for (sql, expected) in [
        (
            "SELECT pg_try_advisory_xact_lock(1, 2) FROM generate_series(1, 3) ORDER BY 1",
            vec![lock; 3],
        ),
        (
            "SELECT 1 FROM generate_series(1, 3) n WHERE pg_try_advisory_xact_lock(1, 2) = true AND n > 1",
            vec![lock; 2],
        ),
        (
            "WITH l AS (SELECT pg_advisory_lock(7)) SELECT 1 FROM l a, l b",
            vec![LockRequest::Lock(single, Scope::Session)],
        ),
        (
            "SELECT pg_advisory_unlock(7) IN (false, true), pg_advisory_unlock_all()",
            vec![LockRequest::Unlock(single), LockRequest::UnlockAll],
        ),
        (
            "SELECT CASE WHEN false THEN pg_advisory_unlock(7) END, pg_advisory_lock(NULL)",
            vec![],
        ),
    ] {
        let mut session = TestSession::default();
        run(&schema(0), &mut session, sql).unwrap();
        assert_eq!(session.locks, expected, "{sql}");
    }
    check(
        "SELECT set_config('a', n::text, true), current_setting('a') FROM generate_series(1, 2) n",
        "1|1\n2|2",
    );
}

#[test]
fn i16_a_hidden_table_behaves_like_a_missing_one() {
    let mut schema = schema(2);
    let oid = run(
        &schema,
        &mut TestSession::default(),
        "SELECT 't0'::regclass::oid",
    )
    .unwrap();
    schema.tables.remove(0);
    let run = |sql: &str| run(&schema, &mut TestSession::default(), sql);
    for relation in system_relations::ALL.iter() {
        let rows = run(&format!(
            "SELECT * FROM {}.{}",
            relation.namespace, relation.name
        ))
        .unwrap();
        assert!(!rows.contains("t0") && !rows.contains(&oid), "{rows}");
    }
    let sql =
        format!("SELECT {oid}::regclass, to_regclass('t0'), has_table_privilege({oid}, 'SELECT')");
    assert_eq!(run(&sql).unwrap(), format!("{oid}|NULL|NULL"));
    assert_eq!(run("SELECT 't0'::regclass").unwrap_err().code, "42P01");
    assert_eq!(run("SELECT rolname FROM pg_roles").unwrap(), "alice");
}

#[test]
fn only_administrators_see_policies() {
    let mut schema = schema(1);
    Arc::make_mut(&mut schema.tables[0].def).policies = Some(vec![Policy {
        name: "own".to_owned(),
        command: PolicyCommand::Select,
        using: None,
        check: None,
        created_at: Timestamp(0),
        is_restrictive: true,
        expansion: Default::default(),
    }]);
    for (role, expected) in [
        (Role::User, ""),
        (Role::Service, ""),
        (Role::Dba, "own|SELECT|RESTRICTIVE"),
    ] {
        schema.caller.role = role;
        let sql = "SELECT policyname, cmd, permissive FROM pg_policies";
        assert_eq!(
            run(&schema, &mut TestSession::default(), sql).unwrap(),
            expected
        );
    }
}

#[test]
fn privileges_follow_the_permissions_of_the_caller() {
    check("SELECT has_table_privilege('t1', 'insert, select')", "t");
    check("SELECT has_table_privilege('t1', 'INSERT')", "f");
    check("SELECT has_schema_privilege('public', 'CREATE')", "f");
    check(
        "SELECT has_table_privilege('root', 't1', 'SELECT')",
        "42704",
    );
}
