//! Tests that a new built-in function does not hide a routine of the same name.

use kalam_model::{DefinitionChange, RoutineDef};

use crate::support::database::Db;
use crate::support::requests::root;

#[tokio::test(flavor = "multi_thread")]
async fn a_routine_keeps_its_callers_when_its_name_becomes_built_in() {
    let (db, root) = (Db::open(), root());
    let create = |name: &str, result: &str| {
        format!(
            "CREATE OR REPLACE FUNCTION {name}(word TEXT) RETURNS TEXT LANGUAGE sql AS $$ SELECT {result} $$"
        )
    };
    db.run(&root, &create("shout", "word || '!'")).await;
    let call = "SELECT unaccent('a')";
    assert_eq!(db.rows(&root, call).await, r#"[["a"]]"#);
    // Only an older release could create this routine with SQL.
    let mut old = RoutineDef::clone(db.engine.catalog().routines().next().unwrap());
    old.id.name = "unaccent".into();
    let qualified = format!(r#"SELECT "{}".unaccent('a')"#, old.id.namespace.as_str());
    let change = DefinitionChange {
        routines: vec![old],
        ..DefinitionChange::default()
    };
    db.engine.change_definitions(change).await.unwrap();
    db.run(&root, &create("relay", "unaccent(word)")).await;
    let per_row = "SELECT unaccent(w) FROM (SELECT 'a' AS w) words";
    for sql in [call, qualified.as_str(), per_row, "SELECT relay('a')"] {
        assert_eq!(db.rows(&root, sql).await, r#"[["a!"]]"#, "{sql}");
    }
    db.run(&root, &create("unaccent", "word || '?'")).await;
    assert_eq!(db.rows(&root, call).await, r#"[["a?"]]"#);
    db.run(&root, "DROP FUNCTION unaccent").await;
    assert_eq!(db.rows(&root, call).await, r#"[["a"]]"#);
}
