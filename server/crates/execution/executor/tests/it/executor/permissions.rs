//! Tests of the permissions of each role, of hidden and missing tables, and of EXECUTE AS.

use kalam_link_core::{ErrorCode, Role};
use kalam_model::Caller;

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, code, outcome_of, root};

const ROLES: [Role; 4] = [Role::User, Role::Service, Role::Dba, Role::System];

const TABLES: [(&str, &str); 7] = [
    (
        "of_user",
        "CREATE USER TABLE of_user (id INT PRIMARY KEY, n INT)",
    ),
    (
        "private",
        "CREATE SHARED TABLE private (id INT PRIMARY KEY, n INT)",
    ),
    (
        "restricted",
        "CREATE SHARED TABLE restricted (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL='RESTRICTED')",
    ),
    (
        "public",
        "CREATE SHARED TABLE public (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL='PUBLIC')",
    ),
    (
        "open",
        "CREATE SHARED TABLE open (id INT PRIMARY KEY, n INT) WITH (ACCESS_LEVEL='PUBLIC', WRITE_LEVEL='PUBLIC')",
    ),
    (
        "stream",
        "CREATE STREAM TABLE stream (id INT, n INT) WITH (TTL_SECONDS=600)",
    ),
    (
        "wall",
        "CREATE STREAM TABLE wall (id INT, n INT) WITH (TTL_SECONDS=600, ACCESS_LEVEL='PUBLIC')",
    ),
];

async fn setup() -> Db {
    let db = Db::open();
    let root = root();
    for (_, create) in TABLES {
        db.run(&root, create).await;
    }
    for (name, role) in [
        ("alice", "user"),
        ("bob", "user"),
        ("svc", "service"),
        ("svc2", "service"),
        ("dora", "dba"),
        ("dirk", "dba"),
        ("sys", "system"),
    ] {
        db.run(&root, &format!("CREATE USER '{name}' INTERNAL ROLE {role}"))
            .await;
    }
    db.run(
        &root,
        "ALTER USER dora SET kalam.user_rows = own; ALTER USER sys SET kalam.user_rows = own;
         ALTER USER svc SET kalam.user_rows = own",
    )
    .await;
    db
}

fn caller_with_role(role: Role) -> Caller {
    let name = match role {
        Role::User => "alice",
        Role::Service => "svc",
        Role::Dba => "dora",
        Role::System => "sys",
    };
    caller(name, role)
}

#[tokio::test]
async fn row_access_by_role_and_table_type() {
    let db = setup().await;
    for (table, _) in TABLES {
        for role in ROLES {
            let me = caller_with_role(role);
            let is_user = role == Role::User;
            let hidden = is_user && matches!(table, "private" | "restricted");
            let read = if hidden {
                Err(ErrorCode::TableNotFound)
            } else {
                Ok(())
            };
            let write = match table {
                _ if hidden => Err(ErrorCode::TableNotFound),
                "public" if is_user => Err(ErrorCode::PermissionDenied),
                _ => Ok(()),
            };
            let update = match table {
                "stream" | "wall" => Err(ErrorCode::Unsupported),
                _ => write,
            };
            let delete = match table {
                "wall" if is_user => Err(ErrorCode::PermissionDenied),
                _ => write,
            };
            let id = role as i32;
            for (sql, expected) in [
                (format!("SELECT * FROM {table}"), read),
                (format!("SELECT * FROM {table} WHERE id = 1"), read),
                (
                    format!("SELECT count(*) FROM {table} a JOIN {table} b ON a.id = b.id"),
                    read,
                ),
                (format!("DESCRIBE {table}"), read),
                (format!("EXPLAIN SELECT * FROM {table}"), read),
                (format!("INSERT INTO {table} VALUES ({id}, 1)"), write),
                (format!("INSERT INTO {table} SELECT {id} + 100, 1"), write),
                (format!("UPDATE {table} SET n = 2 WHERE id = {id}"), update),
                (format!("UPDATE {table} SET n = 2 WHERE n = 77"), update),
                (format!("DELETE FROM {table} WHERE id = {id}"), delete),
                (format!("DELETE FROM {table} WHERE n = 77"), delete),
                (
                    format!("BEGIN; DELETE FROM {table} WHERE id = {id}; COMMIT"),
                    delete,
                ),
            ] {
                assert_eq!(
                    outcome_of(&db, &me, &sql).await,
                    expected,
                    "{role:?}: {sql}"
                );
            }
        }
    }
}

#[tokio::test]
async fn statements_by_role() {
    let db = setup().await;
    let root = root();
    db.run(&root, "CREATE NAMESPACE n").await;
    // Each statement with the lowest role that may run it, and a statement that undoes it for the next role.
    for (least, sql, undo) in [
        (
            Role::Service,
            "CREATE USER TABLE x (id INT PRIMARY KEY)",
            "DROP TABLE x",
        ),
        (
            Role::Service,
            "CREATE SHARED TABLE x (id INT PRIMARY KEY)",
            "DROP TABLE x",
        ),
        (
            Role::Service,
            "CREATE STREAM TABLE x (id INT) WITH (TTL_SECONDS=5)",
            "DROP TABLE x",
        ),
        (
            Role::Dba,
            "ALTER TABLE of_user ADD COLUMN c INT",
            "ALTER TABLE of_user DROP COLUMN c",
        ),
        (
            Role::Dba,
            "ALTER TABLE open SET TBLPROPERTIES (WRITE_LEVEL='PUBLIC')",
            "",
        ),
        (Role::Dba, "DROP TABLE IF EXISTS x", ""),
        (Role::Dba, "CREATE VIEW v AS SELECT 1 AS one", "DROP VIEW v"),
        (Role::Dba, "DROP VIEW IF EXISTS v", ""),
        (Role::Dba, "CREATE NAMESPACE m", "DROP NAMESPACE m"),
        (Role::Dba, "ALTER NAMESPACE n SET DESCRIPTION 'd'", ""),
        (Role::Dba, "DROP NAMESPACE IF EXISTS nope", ""),
        (Role::Dba, "CREATE USER 'new' INTERNAL ROLE user", ""),
        (Role::Dba, "ALTER USER 'bob' SET EMAIL 'b@example.org'", ""),
        (Role::Dba, "DROP USER IF EXISTS 'nobody'", ""),
        (Role::Service, "EXECUTE AS USER 'bob' (SELECT 1)", ""),
        (Role::User, "SELECT CURRENT_USER()", ""),
        (Role::User, "SHOW TABLES", ""),
        (Role::User, "SHOW NAMESPACES", ""),
    ] {
        for role in ROLES {
            let me = caller_with_role(role);
            let unique = sql.replace("'new'", &format!("'new_{role:?}'"));
            let expected = if role >= least {
                Ok(())
            } else {
                Err(ErrorCode::PermissionDenied)
            };
            assert_eq!(
                outcome_of(&db, &me, &unique).await,
                expected,
                "{role:?}: {unique}"
            );
            if expected.is_ok() && !undo.is_empty() {
                db.run(&root, undo).await;
            }
        }
    }
}

#[tokio::test]
async fn a_caller_cannot_manage_accounts_with_a_higher_role() {
    let db = setup().await;
    let dora = caller_with_role(Role::Dba);
    for sql in [
        "CREATE USER 'evil' INTERNAL ROLE system",
        "ALTER USER 'bob' SET ROLE system",
        "ALTER USER 'sys' SET EMAIL 'x@example.org'",
        "ALTER USER 'sys' SET PASSWORD 'correct horse battery'",
        "DROP USER 'sys'",
        "EXECUTE AS USER 'sys' (SELECT 1)",
    ] {
        assert_eq!(
            code(&db, &dora, sql).await,
            ErrorCode::PermissionDenied,
            "{sql}"
        );
    }
    db.run(&dora, "DROP USER 'bob'").await;
    db.run(&dora, "RESTORE USER 'bob'").await;
}

/// Every statement that names a table fails with the same error for a hidden table and for a missing table.
#[tokio::test]
async fn hidden_and_missing_tables_return_the_same_error() {
    let db = setup().await;
    let root = root();
    db.run(&root, "CREATE NAMESPACE secret").await;
    db.run(
        &root,
        "CREATE SHARED TABLE secret.plans (id INT PRIMARY KEY, n INT)",
    )
    .await;
    db.run(
        &root,
        "CREATE VIEW secret.seen AS SELECT * FROM secret.plans",
    )
    .await;
    db.run(&root, "CREATE VIEW peek AS SELECT * FROM private")
        .await;
    let me = alice();
    let hidden = [
        "private",
        "restricted",
        "peek",
        "secret.plans",
        "secret.seen",
        "system.users",
        "system.audit_log",
    ];
    for name in hidden {
        let (missing, there) = match name.split_once('.') {
            Some(("system", table)) => (
                format!("system.{}", "z".repeat(table.len())),
                name.to_owned(),
            ),
            Some((namespace, table)) => (
                format!(
                    "{}.{}",
                    "q".repeat(namespace.len()),
                    "z".repeat(table.len())
                ),
                name.to_owned(),
            ),
            None => ("z".repeat(name.len()), name.to_owned()),
        };
        for sql in [
            "SELECT * FROM {}",
            "SELECT nope FROM {} WHERE id = 1",
            "SELECT * FROM {} WHERE id = 1",
            "SELECT 1 WHERE EXISTS (SELECT 1 FROM {})",
            "SELECT * FROM open JOIN {} USING (id)",
            "EXPLAIN SELECT * FROM {}",
            "INSERT INTO {} VALUES (1, 1)",
            "INSERT INTO {} (nope) VALUES (1)",
            "INSERT INTO {} SELECT 1, 1",
            "INSERT INTO open SELECT * FROM {}",
            "UPDATE {} SET n = 1 WHERE id = 1",
            "UPDATE {} SET n = 1",
            "UPDATE open SET n = (SELECT max(n) FROM {})",
            "DELETE FROM {} WHERE id = 1",
            "DELETE FROM {}",
            "DESCRIBE {}",
            "SHOW STATS FOR TABLE {}",
            "ALTER TABLE {} ADD COLUMN c INT",
            "DROP TABLE {}",
            "DROP TABLE IF EXISTS {}",
            "DROP VIEW {}",
            "CREATE SHARED TABLE {} (id INT PRIMARY KEY)",
            "CREATE VIEW {} AS SELECT 1 AS one",
            "BEGIN; DELETE FROM {} WHERE id = 1; COMMIT",
            "BEGIN; INSERT INTO of_user VALUES (9, 1); SELECT * FROM {}; ROLLBACK",
            "SHOW TABLES IN {}",
        ] {
            let about = |name: &str| {
                let last = name.rsplit('.').next().unwrap().to_owned();
                let space = name.split('.').next().unwrap().to_owned();
                let name = if sql.starts_with("SHOW TABLES") {
                    space
                } else {
                    name.to_owned()
                };
                (sql.replace("{}", &name), last)
            };
            let (about_hidden, last) = about(&there);
            let (about_missing, other) = about(&missing);
            if sql.starts_with("SHOW TABLES") && !name.starts_with("secret") {
                continue;
            }
            let hidden = db.error(&me, &about_hidden).await;
            let missing_error = db.error(&me, &about_missing).await;
            let same_name = |text: String| {
                text.replace(&there, "NAME")
                    .replace(&missing, "NAME")
                    .replace(&last, "NAME")
                    .replace(&other, "NAME")
                    .replace("secret", "SPACE")
                    .replace("qqqqqq", "SPACE")
            };
            assert_eq!(
                same_name(format!("{hidden:?}")),
                same_name(format!("{missing_error:?}")),
                "{about_hidden}"
            );
        }
    }
}

#[tokio::test]
async fn a_view_runs_with_the_callers_permissions() {
    let db = setup().await;
    let root = root();
    db.run(&root, "CREATE VIEW mine AS SELECT id, n FROM of_user")
        .await;
    db.run(
        &root,
        "CREATE VIEW both AS SELECT o.id FROM open o JOIN private p USING (id)",
    )
    .await;
    db.run(&root, "INSERT INTO of_user VALUES (1, 1)").await;
    db.run(&alice(), "INSERT INTO of_user VALUES (2, 2)").await;
    assert_eq!(db.rows(&root, "SELECT * FROM mine").await, "[[1,1]]");
    assert_eq!(db.rows(&alice(), "SELECT * FROM mine").await, "[[2,2]]");
    assert_eq!(
        db.rows(&root, "EXECUTE AS USER 'alice' (SELECT * FROM mine)")
            .await,
        "[[2,2]]"
    );
    assert_eq!(
        code(&db, &alice(), "SELECT * FROM both").await,
        ErrorCode::TableNotFound
    );
    assert_eq!(
        code(&db, &root, "EXECUTE AS USER 'alice' (SELECT * FROM both)").await,
        ErrorCode::TableNotFound
    );
    let views = db.rows(&alice(), "SHOW TABLES").await;
    assert!(views.contains("mine") && !views.contains("both"), "{views}");
    assert_eq!(
        code(&db, &alice(), "INSERT INTO mine VALUES (1, 1)").await,
        ErrorCode::Unsupported
    );
}

#[tokio::test]
async fn execute_as_depends_on_the_roles_of_caller_and_target() {
    let db = setup().await;
    for (me, target, allowed) in [
        (Role::User, "alice", false),
        (Role::User, "bob", false),
        (Role::Service, "alice", true),
        (Role::Service, "svc", true),
        (Role::Service, "svc2", false),
        (Role::Service, "dora", false),
        (Role::Service, "sys", false),
        (Role::Dba, "alice", true),
        (Role::Dba, "svc", true),
        (Role::Dba, "dirk", true),
        (Role::Dba, "sys", false),
        (Role::System, "alice", true),
        (Role::System, "svc", true),
        (Role::System, "dora", true),
        (Role::System, "root", true),
    ] {
        if target == "root" {
            db.run(&root(), "CREATE USER 'root' INTERNAL ROLE system")
                .await;
        }
        let sql = format!("EXECUTE AS USER '{target}' (SELECT CURRENT_USER())");
        let result = db.try_run(&caller_with_role(me), &sql, &[]).await;
        match result {
            Ok(reply) if allowed => assert_eq!(reply.rows, format!(r#"[["{target}"]]"#)),
            Err(error) if !allowed => assert_eq!(error.code, ErrorCode::PermissionDenied),
            other => panic!("{me:?} as {target}: {other:?}"),
        }
    }
}

#[tokio::test]
async fn execute_as_reveals_nothing_about_forbidden_accounts() {
    let db = setup().await;
    db.run(&root(), "DROP USER 'bob'").await;
    for (me, names) in [
        (alice(), ["svc", "bob", "nobody"]),
        (caller_with_role(Role::Service), ["dora", "bob", "nobody"]),
        (caller_with_role(Role::Service), ["svc2", "bob", "nobody"]),
    ] {
        let mut errors = Vec::new();
        for name in names {
            let error = db
                .error(&me, &format!("EXECUTE AS USER '{name}' (SELECT 1)"))
                .await;
            errors.push(format!("{error:?}").replace(name, "NAME"));
        }
        errors.dedup();
        assert_eq!(errors.len(), 1, "{errors:?}");
    }
    // Callers who manage accounts may learn whether an account exists.
    let error = db
        .error(&root(), "EXECUTE AS USER 'nobody' (SELECT 1)")
        .await;
    assert_eq!(error.code, ErrorCode::NotFound);
}

#[tokio::test]
async fn execute_as_uses_the_targets_rows_and_permissions() {
    let db = setup().await;
    let svc = caller_with_role(Role::Service);
    db.run(
        &svc,
        "EXECUTE AS USER 'alice' (INSERT INTO of_user VALUES (1, 1))",
    )
    .await;
    assert_eq!(db.rows(&alice(), "SELECT id FROM of_user").await, "[[1]]");
    assert_eq!(db.rows(&svc, "SELECT id FROM of_user").await, "[]");
    for (sql, expected) in [
        ("SELECT * FROM private", ErrorCode::TableNotFound),
        (
            "INSERT INTO public VALUES (1, 1)",
            ErrorCode::PermissionDenied,
        ),
        (
            "CREATE USER TABLE x (id INT PRIMARY KEY)",
            ErrorCode::PermissionDenied,
        ),
        ("EXECUTE AS USER 'svc2' (SELECT 1)", ErrorCode::InvalidSql),
        ("USE system", ErrorCode::InvalidSql),
        ("BEGIN", ErrorCode::InvalidSql),
    ] {
        let sql = format!("EXECUTE AS USER 'alice' ({sql})");
        assert_eq!(code(&db, &svc, &sql).await, expected, "{sql}");
    }
}

#[tokio::test]
async fn execute_as_is_audited_with_both_names() {
    let db = setup().await;
    let svc = caller_with_role(Role::Service);
    db.run(&svc, "EXECUTE AS USER 'alice' (SELECT 1)").await;
    assert!(
        outcome_of(&db, &svc, "EXECUTE AS USER 'dora' (SELECT 1)")
            .await
            .is_err()
    );
    db.run(
        &root(),
        "EXECUTE AS USER 'dora' (CREATE USER 'made' INTERNAL ROLE user)",
    )
    .await;
    let log = db
        .rows(
            &root(),
            "SELECT actor_user_id, as_user, action, target, result FROM system.audit_log WHERE actor_user_id = 'svc' OR as_user IS NOT NULL ORDER BY timestamp",
        )
        .await;
    assert_eq!(
        log,
        r#"[["svc","alice","EXECUTE_AS","alice","allowed"],["svc",null,"EXECUTE_AS","dora","denied"],["root","dora","EXECUTE_AS","dora","allowed"],["root","dora","CREATE_USER","made","success"]]"#
    );
}

#[tokio::test]
async fn the_first_impersonated_write_to_a_table_is_audited_once_even_if_it_fails() {
    let db = setup().await;
    let writes = [
        ("INSERT INTO t0 VALUES (1)", true),
        ("INSERT INTO t1 VALUES (1), (1)", false),
        ("INSERT INTO t2 VALUES ('no number')", false),
        ("DELETE FROM t3 WHERE id = 2", true),
    ];
    for (before, (write, succeeds)) in writes.into_iter().enumerate() {
        db.run(
            &root(),
            &format!("CREATE TABLE t{before} (id INT PRIMARY KEY)"),
        )
        .await;
        let sql = format!("EXECUTE AS USER 'alice' ({write})");
        assert_eq!(
            outcome_of(&db, &root(), &sql).await.is_ok(),
            succeeds,
            "{sql}"
        );
        let count = "SELECT count(*)::INT FROM system.audit_log WHERE as_user = 'alice'";
        assert_eq!(db.rows(&root(), count).await, format!("[[{}]]", before + 1));
    }
}

#[tokio::test]
async fn repeated_impersonation_is_audited_once_per_actor_user_table_and_minute() {
    let db = setup().await;
    db.run(&root(), "CREATE TABLE drafts (id INT PRIMARY KEY)")
        .await;
    for id in 0..20 {
        for (actor, user) in [
            (root(), "alice"),
            (root(), "dora"),
            (caller("svc", Role::Service), "alice"),
        ] {
            for sql in [
                format!("DELETE FROM drafts WHERE id = {id}"),
                "SELECT * FROM drafts".to_owned(),
            ] {
                db.run(&actor, &format!("EXECUTE AS USER '{user}' ({sql})"))
                    .await;
            }
        }
    }
    let most_per_minute = "SELECT actor_user_id, as_user, max(n)::INT FROM (
            SELECT actor_user_id, as_user, count(*) AS n FROM system.audit_log WHERE details = 'default.drafts'
            GROUP BY actor_user_id, as_user, date_trunc('minute', timestamp)
        ) GROUP BY 1, 2 ORDER BY 1, 2";
    assert_eq!(
        db.rows(&root(), most_per_minute).await,
        r#"[["root","alice",1],["root","dora",1],["svc","alice",1]]"#
    );
}

#[tokio::test]
async fn the_audit_log_names_the_tables_of_an_impersonated_explain() {
    let db = setup().await;
    db.run(&root(), "CREATE TABLE drafts (id INT PRIMARY KEY)")
        .await;
    let explain = "EXECUTE AS USER 'alice' (EXPLAIN ANALYZE SELECT * FROM drafts)";
    db.run(&root(), explain).await;
    let log = "SELECT details FROM system.audit_log WHERE action = 'EXECUTE_AS'";
    assert_eq!(db.rows(&root(), log).await, r#"[["default.drafts"]]"#);
}

#[tokio::test]
async fn the_audit_log_records_the_client_ip() {
    let db = setup().await;
    let request = kalam_link_core::http::SqlRequest {
        sql: "EXECUTE AS USER 'alice' (SELECT 1)".to_owned(),
        ..Default::default()
    };
    let meta = kalam_executor::RequestMeta {
        client_ip: Some(std::net::Ipv4Addr::new(203, 0, 113, 7).into()),
        ..Default::default()
    };
    let outcome = db.executor.execute(&root(), &request, meta).await;
    assert!(outcome.error.is_none(), "{outcome:?}");
    let log = db
        .rows(
            &root(),
            "SELECT ip_address, details FROM system.audit_log WHERE action = 'EXECUTE_AS'",
        )
        .await;
    assert_eq!(log, r#"[["203.0.113.7",null]]"#);
}
