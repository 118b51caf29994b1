//! The agent runs of the stress test, which are undone again.

use serde_json::json;

use super::database::until;
use super::{Checked, Operation, Stress, expect_equal, operations};

pub const OPERATIONS: &[Operation] = operations![run_and_undo];

/// The agent changes both chores and adds one, exactly once each. The user edits one of them, and keeps that edit.
async fn run_and_undo(stress: &Stress) -> Checked {
    let (user, database, run) = (stress.user().await, &stress.database, stress.next_id());
    let reset = "INSERT INTO chores VALUES (1, 0), (2, 0) ON CONFLICT (id) DO UPDATE SET n = 0";
    database.write(&user.token, reset).await?;
    // The token must outlast a step of the clock.
    let grant = json!({"user": user.name, "run": run.to_string(), "tables": {"chores": ["insert", "update"]}, "seconds": 86_400});
    let request = || {
        database
            .post("/v1/api/agent/token")
            .bearer_auth(&database.root)
            .json(&grant)
    };
    let token = database.retry("an agent token", request).await?["token"].take();
    let as_agent = async |sql: &str| {
        let body = json!({"sql": sql, "request_id": sql});
        let request = || {
            database
                .post("/v1/api/agent/sql")
                .bearer_auth(token.as_str().unwrap())
                .json(&body)
        };
        database.retry(sql, request).await
    };
    as_agent("UPDATE chores SET n = n + 1").await?;
    as_agent("INSERT INTO chores VALUES (3, 1)").await?;
    expect_equal(
        "a read of the notes",
        as_agent("SELECT * FROM notes").await.is_err(),
        true,
    )?;
    database
        .write(&user.token, "UPDATE chores SET n = n + 10 WHERE id = 2")
        .await?;
    let undo = format!("UNDO RUN '{run}'");
    let conflict = database
        .rows(&user.token, &undo)
        .await
        .err()
        .unwrap_or_default();
    expect_equal(&conflict, conflict.contains("was changed later"), true)?;
    let keep = format!(
        "UPDATE agent.changes SET status = 'kept' WHERE run = '{run}' AND row_key->>'id' = '2'"
    );
    expect_equal(&keep, database.write(&user.token, &keep).await?, 1)?;
    until(async || database.rows(&user.token, &undo).await).await?;
    let chores = database
        .rows(&user.token, "SELECT * FROM chores ORDER BY id")
        .await?;
    expect_equal("the chores", chores, json!([[1, 0], [2, 11]]))
}
