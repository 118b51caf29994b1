//! Formats 22 and 23: policies, topic sources and index predicates from before and after base64 got its padding.

use kalam_model::{IndexNumber, IndexState, SqlVersion};

use super::*;

const INSERT: &str = "INSERT INTO docs (id, code) VALUES (1, 'YQ'), (2, 'YQ==')";
pub(super) const READ: &str = "EXECUTE AS USER 'ann' (SELECT code FROM docs)";

/// Replaces the source of format 22, which blocks the inserts until then.
pub(super) async fn replace_source(node: &TestNode) {
    let rejected = node.sql("root", INSERT).await["error"].to_string();
    assert!(rejected.contains("topic `default.news`"), "{rejected}");
    let add = "ALTER TOPIC news ADD SOURCE docs ON INSERT WHERE code = encode('a', 'base64')";
    run(node, &[add]).await;
}

/// Waits until the index `padded` is the only one, and makes only the padded string unique.
pub(super) async fn check_index(node: &TestNode) {
    run(node, &[INSERT]).await;
    let duplicate = "INSERT INTO docs (id, code) VALUES (3, 'YQ')";
    eventually("the replaced index", async || {
        let indexes = run(
            node,
            &["SELECT index_name FROM system.indexes WHERE table_name = 'docs'"],
        )
        .await;
        let is_replaced =
            indexes == json!([["padded"]]) && node.sql("root", duplicate).await["error"].is_null();
        is_replaced.then_some(())
    })
    .await;
    let duplicate = "INSERT INTO docs (id, code) VALUES (4, 'YQ==')";
    error_message(node, duplicate, "CONSTRAINT_VIOLATION").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_conditions_have_the_current_results_and_a_changed_policy_is_closed() {
    for (fixture, is_closed) in [("22-editions", true), ("23", false)] {
        let node = TestNode::start().await;
        let mut node = node.restart_after(|data| unpack(fixture, data)).await;
        node.create_user("ann", "user").await;
        if is_closed {
            replace_source(&node).await;
        }
        check_index(&node).await;
        let messages = run(&node, &["CONSUME FROM news FROM EARLIEST"]).await;
        assert_eq!(messages.as_array().unwrap().len(), 1);
        assert!(messages.to_string().contains("YQ=="), "{messages}");
        if is_closed {
            run(&node, &["ALTER POLICY padded ON docs RENAME TO p"]).await;
            node = node.restart_after(|_| {}).await;
            let message = error_message(&node, READ, "PERMISSION_DENIED").await;
            assert!(message.contains("policy 'p'"), "{message}");
            let alter = "ALTER POLICY p ON docs USING (code = encode('a', 'base64'))";
            run(&node, &[alter]).await;
        }
        assert_eq!(run(&node, &[READ]).await, json!([["YQ=="]]));
        node.stop().await;
    }
}

/// Each step of the replacement is one command, so a crash leaves one of these states.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_the_replacement_of_an_index_continues_after_a_crash_at_each_step() {
    let mut node = TestNode::start().await;
    for (state, has_old) in [
        (IndexState::Building, true),
        (IndexState::Ready, true),
        (IndexState::Ready, false),
    ] {
        let interrupt = |data: &Path| {
            unpack("22-editions", data);
            let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
            let mut indexes = system_records::INDEXES.all(&store.snapshot()).unwrap();
            indexes.retain(|index| index.name == "padded");
            let (mut index, mut batch) = (indexes.remove(0), store.batch());
            if !has_old {
                system_records::INDEXES.delete(&mut batch, &(index.table, index.number));
            }
            (index.number, index.state) = (IndexNumber(1_000), state);
            index.name += r"\upgrade";
            let declared = index.declared.as_mut().unwrap();
            declared.conditions[0].values = vec![Value::Text("YQ==".to_owned())];
            declared.sql_version = SqlVersion::CURRENT;
            system_records::INDEXES.put(&mut batch, &(index.table, index.number), &index);
            batch.commit(Sync::Yes).unwrap();
        };
        node = node.restart_after(interrupt).await;
        replace_source(&node).await;
        check_index(&node).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i11_unique_indexes_are_rebuilt_when_the_unicode_or_zone_version_changes() {
    let node = TestNode::start().await;
    let setup = [
        "CREATE SHARED TABLE names (id INT PRIMARY KEY, name TEXT, code TEXT)",
        "CREATE UNIQUE INDEX lowered ON names (lower(name))",
        "CREATE UNIQUE INDEX partial ON names (code) WHERE code = 'new'",
        "INSERT INTO names VALUES (1, 'Ann', 'new')",
    ];
    run(&node, &setup).await;
    let outdate = |data: &Path| {
        let store = Store::open(&data.join("db"), &StoreOptions::default()).unwrap();
        let mut batch = store.batch();
        for mut index in system_records::INDEXES.all(&store.snapshot()).unwrap() {
            let declared = index.declared.as_mut().unwrap();
            assert_eq!(declared.unicode_version, Some(char::UNICODE_VERSION));
            if let Some(condition) = declared.conditions.first_mut() {
                condition.values = vec![Value::Text("old".to_owned())];
                declared.time_zone_version = Some("2025b".to_owned());
            } else {
                declared.unicode_version = Some((17, 0, 0));
            }
            system_records::INDEXES.put(&mut batch, &(index.table, index.number), &index);
        }
        batch.commit(Sync::Yes).unwrap();
    };
    let node = node.restart_after(outdate).await;
    eventually("the replaced indexes", async || {
        let catalog = node.catalog();
        let table = catalog.tables().find(|own| &*own.def.id.name == "names")?;
        let is_current = |index: &kalam_model::IndexDef| {
            table.upgraded_index(index).is_none() && !index.name.ends_with("upgrade")
        };
        table
            .indexes
            .iter()
            .all(|index| is_current(index))
            .then_some(())
    })
    .await;
    for row in ["(2, 'ANN', NULL)", "(3, NULL, 'new')"] {
        let insert = format!("INSERT INTO names VALUES {row}");
        error_message(&node, &insert, "CONSTRAINT_VIOLATION").await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_index_is_never_taken_for_a_replacement() {
    let node = TestNode::start().await;
    run(
        &node,
        &["CREATE SHARED TABLE t (id INT PRIMARY KEY, a INT, b INT)"],
    )
    .await;
    let reserved = node
        .sql("root", r#"CREATE INDEX "a\upgrade" ON t (a)"#)
        .await;
    assert!(!reserved["error"].is_null(), "{reserved}");
    run(&node, &["CREATE INDEX a_kalam_upgrade ON t (a)"]).await;
    run(&node, &["CREATE INDEX b ON t (b)"]).await;
    let names = "SELECT index_name FROM system.indexes WHERE table_name = 't' ORDER BY 1";
    assert_eq!(
        run(&node, &[names]).await,
        json!([["a_kalam_upgrade"], ["b"]])
    );
    node.stop().await;
}
