//! Tests the definitions that were written for an earlier version of SQL, in the catalog and in dumps.

use kalam_link_core::http::SqlRequest;
use kalam_link_core::{ErrorCode, Role};
use kalam_model::topic::TopicDef;
use kalam_model::{ConstraintRule, SqlVersion, TableDef};

use crate::support::database::{Db, caller};
use crate::support::requests::{alice, root, send};

/// A condition that held for `YQ` before version 5, and holds for `YQ==` today.
const IS_A: &str = "code = encode('a', 'base64')";

/// A condition that only the versions before 4 could compile.
const INVALID: &str = "'A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11' IN (u, code)";

async fn with_docs(setup: &str) -> Db {
    let db = Db::open();
    let docs = "CREATE SHARED TABLE docs (id INT PRIMARY KEY, code TEXT, u UUID, n INT);
        INSERT INTO docs (id, code) VALUES (1, 'YQ'), (2, 'YQ==')";
    db.run(&root(), &format!("{docs}; {setup}")).await;
    db
}

/// Stores a version of `docs` that only an earlier release could have created.
async fn alter_docs(db: &Db, change: impl FnOnce(&mut TableDef)) {
    let catalog = db.engine.catalog();
    let mut tables = catalog.tables();
    let docs = tables.find(|own| &*own.def.id.name == "docs").unwrap();
    let mut def = TableDef::clone(&docs.def);
    def.schema_version += 1;
    change(&mut def);
    db.engine.alter_table(def).await.unwrap();
}

async fn assert_closed(db: &Db, sql: &str, policy: &str) {
    let error = db.error(&alice(), sql).await;
    assert_eq!(error.code, ErrorCode::PermissionDenied, "{error:?}");
    let expected = format!("policy '{policy}'");
    assert!(error.message.contains(&expected), "{error:?}");
    assert!(error.message.contains("ALTER POLICY"), "{error:?}");
}

/// Returns a database with the dump of `db`, and without rows.
async fn copy_of(db: &Db) -> Db {
    let (copy, show) = (Db::open(), "SHOW CREATE NAMESPACE default");
    let dump = db.rows(&root(), show).await;
    assert!(!dump.contains("EDITION"), "{dump}");
    let statements = serde_json::from_str::<Vec<[String; 1]>>(&dump).unwrap();
    copy.run(&root(), &statements.concat().join("\n")).await;
    copy
}

#[tokio::test]
async fn i16_a_closed_policy_is_named_and_leaves_the_other_policies_working() {
    let db = with_docs(&format!("CREATE POLICY p ON docs USING ({IS_A}) EDITION 2")).await;
    assert_closed(&db, "SELECT id FROM docs", "p").await;
    let request = SqlRequest {
        sql: "SHOW POLICIES".to_owned(),
        ..SqlRequest::default()
    };
    let shown = send(&db, &root(), &request).await.unwrap();
    assert!(shown.contains("base64 in encode() has changed"), "{shown}");

    let open = "CREATE POLICY q ON docs USING (id % 2 = 1) EDITION 2";
    db.run(&root(), open).await;
    assert_eq!(db.rows(&alice(), "SELECT id FROM docs").await, "[[1]]");
    assert_closed(&db, "INSERT INTO docs (id, code) VALUES (4, 'YQ==')", "p").await;
}

#[tokio::test]
async fn i16_a_policy_that_no_longer_compiles_is_closed() {
    let db = with_docs(&format!(
        "CREATE POLICY everyone ON docs USING (true);
        CREATE POLICY p ON docs AS RESTRICTIVE USING ({INVALID}) EDITION 2"
    ))
    .await;
    assert_closed(&db, "SELECT id FROM docs", "p").await;
    assert_eq!(
        db.rows(&root(), "SELECT count(*)::INT FROM docs").await,
        "[[2]]"
    );
    db.run(&root(), "ALTER POLICY p ON docs USING (id = 2)")
        .await;
    assert_eq!(db.rows(&alice(), "SELECT id FROM docs").await, "[[2]]");
}

#[tokio::test]
async fn i16_a_dump_opens_no_closed_policy_and_no_list_of_bans() {
    let db = with_docs(&format!(
        "CREATE SHARED TABLE links (doc INT PRIMARY KEY);
        CREATE POLICY banned ON docs USING ({IS_A}) EDITION 2 WITH CHECK (id > 2) EDITION 2;
        CREATE POLICY others ON links USING (doc NOT IN (SELECT id FROM docs)) WITH (security_invoker = true)"
    ))
    .await;
    let copy = copy_of(&db).await;
    let rows = "INSERT INTO docs (id, code) VALUES (1, 'YQ'), (2, 'YQ=='); INSERT INTO links VALUES (1), (2)";
    copy.run(&root(), rows).await;
    for table in ["docs", "links"] {
        let sql = format!("SELECT * FROM {table}");
        assert_eq!(copy.rows(&alice(), &sql).await, "[]");
    }
    copy.run(&alice(), "INSERT INTO docs (id) VALUES (3)").await;
}

#[tokio::test]
async fn i11_a_default_or_a_check_that_no_longer_compiles_fails_only_the_writes_that_need_it() {
    let db = with_docs("ALTER TABLE docs ADD CONSTRAINT c CHECK (code <> '')").await;
    let checked = db.engine.catalog();
    let mut constraint = (checked.tables())
        .find_map(|table| table.def.constraint("c").cloned())
        .unwrap();
    constraint.rule = ConstraintRule::Check {
        sql: INVALID.to_owned(),
        columns: constraint.rule.columns().to_vec(),
        sql_version: SqlVersion::V3,
    };
    alter_docs(&db, |def| {
        def.constraints = vec![constraint];
        def.columns[3].default = Some("cardinality(array_dims(ARRAY[1]))".to_owned());
        def.columns[3].sql_version = SqlVersion::V3;
    })
    .await;
    let update = "UPDATE docs SET n = 1";
    let error = db.error(&root(), update).await.message;
    assert!(error.contains("constraint 'c' no longer"), "{error}");
    db.run(&root(), "DELETE FROM docs WHERE id = 2").await;
    db.run(&root(), "ALTER TABLE docs DROP CONSTRAINT c").await;

    db.run(&root(), update).await;
    db.run(&root(), "INSERT INTO docs (id, n) VALUES (3, 1)")
        .await;
    let error = db.error(&root(), "INSERT INTO docs (id) VALUES (4)").await;
    assert!(error.message.contains("column 'n' no longer"), "{error:?}");
    db.run(&root(), "ALTER TABLE docs ALTER n SET DEFAULT 1")
        .await;
    db.run(&root(), "INSERT INTO docs (id) VALUES (4)").await;
}

/// Returns a database in which the inserts into `docs` are published under a condition of version 1.
async fn with_source(condition: &str) -> Db {
    let db = with_docs(
        "CREATE TOPIC news; ALTER TOPIC news ADD SOURCE docs ON INSERT; CREATE USER 'ada' INTERNAL ROLE dba",
    )
    .await;
    let mut topic = TopicDef::clone(db.engine.catalog().topics().all().next().unwrap());
    topic.revision += 1;
    topic.sources[0].condition = Some(condition.to_owned());
    topic.sources[0].sql_version = SqlVersion::V1;
    db.engine.put_topic(topic).await.unwrap();
    db
}

#[tokio::test]
async fn i11_a_source_of_version_1_keeps_its_operator_precedence() {
    // Without parentheses, the condition would hold for no row.
    let condition = "id | 2 & 4 = 3";
    let stored = with_source(condition).await;
    let loaded = with_docs(&format!(
        "CREATE TOPIC news; ALTER TOPIC news ADD SOURCE docs ON INSERT WHERE {condition} EDITION 1 WITH (PAYLOAD='full');
        CREATE USER 'ada' INTERNAL ROLE dba"
    ))
    .await;
    for db in [stored, loaded] {
        let dump = db.rows(&root(), "SHOW CREATE NAMESPACE default").await;
        assert!(dump.contains("WHERE (id | (2 & 4)) = 3"), "{dump}");
        let insert = "INSERT INTO docs (id, code) VALUES (3, 'wanted'), (4, 'other')";
        db.run(&root(), insert).await;
        let consume = "CONSUME FROM news FROM EARLIEST";
        let messages = db.rows(&caller("ada", Role::Dba), consume).await;
        assert!(messages.contains("wanted"), "{messages}");
        assert!(!messages.contains("other"), "{messages}");
    }
}

/// Returns the response whose warnings `kalam doctor` lists.
async fn shown_namespace(db: &Db) -> String {
    let request = SqlRequest {
        sql: "SHOW CREATE NAMESPACE default".to_owned(),
        ..SqlRequest::default()
    };
    send(db, &root(), &request).await.unwrap()
}

#[tokio::test]
async fn i11_a_dump_warns_of_each_column_and_check_with_a_changed_result() {
    let db = with_docs(&format!(
        "ALTER TABLE docs ALTER code SET DEFAULT encode('a', 'base64');
        ALTER TABLE docs ADD CONSTRAINT c CHECK (id < 3 OR {IS_A})"
    ))
    .await;
    let shown = shown_namespace(&db).await;
    assert!(!shown.contains("create it again"), "{shown}");
    alter_docs(&db, |def| {
        def.columns[1].sql_version = SqlVersion::V4;
        for constraint in &mut def.constraints {
            if let ConstraintRule::Check { sql_version, .. } = &mut constraint.rule {
                *sql_version = SqlVersion::V4;
            }
        }
    })
    .await;
    let shown = shown_namespace(&db).await;
    for subject in ["the expression of column 'code'", "constraint 'c'"] {
        let warning = format!("check {subject} on `default.docs` and create it again");
        assert!(shown.contains(&warning), "{shown}");
    }
}

#[tokio::test]
async fn i11_a_source_with_a_changed_result_is_named_and_misses_no_row() {
    let db = with_source(IS_A).await;
    let shown = shown_namespace(&db).await;
    let warning = "every INSERT on `default.docs` fails until ALTER TOPIC … ADD SOURCE replaces the INSERT source of topic `default.news`";
    assert!(shown.contains(warning), "{shown}");
    let insert = "INSERT INTO docs (id, code) VALUES (3, 'YQ')";
    let error = db.error(&root(), insert).await.message;
    assert!(error.contains("topic `default.news`"), "{error}");
    db.run(&root(), "UPDATE docs SET n = 1").await;

    let add = "ALTER TOPIC news ADD SOURCE docs ON INSERT WHERE code = 'YQ'";
    db.run(&root(), add).await;
    let error = db.error(&root(), add).await.message;
    assert!(error.contains("already exists"), "{error}");
    db.run(&root(), insert).await;
    let consume = "CONSUME FROM news FROM EARLIEST";
    let messages = db.rows(&caller("ada", Role::Dba), consume).await;
    assert!(messages.contains("YQ"), "{messages}");
    let shown = shown_namespace(&db).await;
    assert!(!shown.contains(warning), "{shown}");
}

#[tokio::test]
async fn i11_a_source_that_no_longer_compiles_fails_only_the_writes_that_it_captures() {
    let db = with_source(INVALID).await;
    let insert = "INSERT INTO docs (id) VALUES (3)";
    let error = db.error(&root(), insert).await.message;
    assert!(error.contains("topic `default.news`"), "{error}");
    db.run(&root(), "UPDATE docs SET n = 1; ALTER TABLE docs ADD m INT")
        .await;
    db.run(&root(), "ALTER TOPIC news DROP SOURCE docs ON INSERT")
        .await;
    db.run(&root(), insert).await;
}
