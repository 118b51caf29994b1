//! Tests that `apply` rejects a change to routines or policies that a concurrent change has made incomplete.

use kalam_engine::{Engine, Error};
use kalam_model::{
    AccessLevel, ApplyResult, DefinitionChange, Policy, PolicyCommand, PolicyExpansion, Rejection,
    RoutineDef, TableDef, TableKind,
};

use crate::support::{
    alice, altered, at, engine, insert, table_def, table_write, trigger_function, with_trigger,
    write,
};

async fn create(engine: &Engine, name: &str, kind: TableKind) -> TableDef {
    let table = engine.create_table(table_def(name, kind), Vec::new()).await;
    TableDef::clone(&table.unwrap().def)
}

fn replacement(
    old: Option<&RoutineDef>,
    new: Option<&RoutineDef>,
    tables: Vec<TableDef>,
) -> DefinitionChange {
    let id = &old.or(new).unwrap().id;
    DefinitionChange {
        tables,
        routines: Vec::from_iter(new.cloned()),
        dropped_routines: new.is_none().then(|| id.clone()).into_iter().collect(),
        expected_routines: [(id.clone(), old.cloned())].into(),
        ..DefinitionChange::default()
    }
}

#[tokio::test]
async fn a_function_changes_only_together_with_the_tables_of_its_triggers() {
    let (engine, old, new) = (
        engine(),
        trigger_function("f", "old"),
        trigger_function("f", "new"),
    );
    let table = with_trigger(&create(&engine, "t", TableKind::User).await, &old);
    let change = |old, new, tables| engine.change_definitions(replacement(old, new, tables));
    change(None, Some(&old), vec![table.clone()]).await.unwrap();
    for expected in [None, Some(&old)] {
        assert!(matches!(
            change(expected, Some(&new), vec![]).await,
            Err(Error::Conflict)
        ));
    }
    assert!(matches!(
        change(Some(&old), None, vec![]).await,
        Err(Error::NeededByTrigger { .. })
    ));

    change(Some(&old), Some(&new), vec![with_trigger(&table, &new)])
        .await
        .unwrap();
    let mut stale = table_write(table.number, &alice(), vec![insert(1, "a")]);
    stale.schema_version = table.schema_version;
    let applied = engine.write(write(at(1), vec![stale])).await.unwrap();
    assert_eq!(
        applied,
        ApplyResult::Rejected(Rejection::SchemaChanged {
            table: table.number
        })
    );
}

#[tokio::test]
async fn i16_read_access_changes_only_together_with_the_dependent_policies() {
    let engine = engine();
    let mut docs = altered(&create(&engine, "docs", TableKind::Shared).await, "extra");
    docs.options.access_level = AccessLevel::Restricted;
    let mut comments = altered(
        &create(&engine, "comments", TableKind::Shared).await,
        "extra",
    );
    comments.policies = Some(vec![Policy {
        name: "p".to_owned(),
        command: PolicyCommand::Select,
        using: None,
        check: None,
        created_at: at(0),
        is_restrictive: true,
        expansion: PolicyExpansion {
            security_invoker: Some(true),
            tables: [docs.id.clone()].into(),
            ..PolicyExpansion::default()
        },
    }]);
    engine.alter_table(comments.clone()).await.unwrap();
    assert!(matches!(
        engine.alter_table(docs.clone()).await,
        Err(Error::Conflict)
    ));
    for (version, is_current) in [(1, false), (2, true)] {
        let change = DefinitionChange {
            tables: vec![docs.clone()],
            expected_tables: [(comments.number, version)].into(),
            ..DefinitionChange::default()
        };
        assert_eq!(engine.change_definitions(change).await.is_ok(), is_current);
    }
}
