//! The audit records of statements whose client disconnects.

use serde_json::{Value, json};

use crate::harness::{TestCluster, eventually};

/// With a node down, a change of permissions is acknowledged a second after its commit. The client leaves in between.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_is_never_visible_without_its_audit_record() {
    let mut cluster = TestCluster::start(3, &[]).await;
    let setup = "CREATE USER 'ann' WITH PASSWORD 'a long enough phrase' ROLE user;
        CREATE TABLE t (id INT PRIMARY KEY); CREATE NAMESPACE n; CREATE TABLE n.u (id INT PRIMARY KEY)";
    cluster[0].sql_ok(setup).await;
    let follower = cluster.follower().await;
    cluster[follower].kill();
    let node = &cluster[cluster.leader().await];
    for (sql, probe, action, result) in [
        (
            "ALTER USER 'ann' SET ROLE dba",
            "EXECUTE AS USER 'ann' (SELECT 1 FROM system.audit_log)",
            "ALTER_USER",
            "success",
        ),
        (
            "ALTER TABLE t ADD COLUMN n INT",
            "SELECT n FROM t",
            "ALTER_TABLE",
            "success",
        ),
        ("DROP TABLE t", "SELECT id FROM t", "DROP_TABLE", "success"),
        (
            "CREATE TOPIC news",
            "CONSUME FROM news",
            "CREATE_TOPIC",
            "success",
        ),
        (
            "DROP NAMESPACE n CASCADE",
            "SELECT id FROM n.u",
            "DROP_NAMESPACE",
            "begun",
        ),
    ] {
        let (session, before) = (node.session(), node.sql(probe).await["status"].take());
        let client = tokio::spawn(async move { session.try_sql(sql, Value::Null).await });
        eventually(sql, async || {
            (node.sql(probe).await["status"] != before).then_some(())
        })
        .await;
        client.abort();
        let audited = format!(
            "SELECT count(*)::INT FROM system.audit_log WHERE action = '{action}' AND result = '{result}'"
        );
        assert_eq!(node.rows(&audited).await, json!([[1]]), "{sql}");
    }
    // A command that `apply` rejects leaves no record.
    assert_eq!(
        node.sql("CREATE TOPIC news").await["error"]["code"],
        "ALREADY_EXISTS"
    );
    let audited = "SELECT result FROM system.audit_log WHERE action = 'CREATE_TOPIC'";
    assert_eq!(node.rows(audited).await, json!([["success"]]));
}
