//! Creates the tables and the accounts of X2, and the messages that they have before the run.

use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use futures::future::try_join_all;
use kalam_cli_common::bench_args::Activity;
use serde_json::json;

use super::{SETTINGS, Scale};
use crate::Failure;
use crate::create_accounts::Accounts;
use crate::http_client::{Client, body};
use crate::row_marker::TEXT;
use crate::run_plan::RunPlan;
use crate::server_process::ServerProcess;

/// The flush policy's number of hot rows. Users start with different numbers, so that flushes are spread over the run.
const FLUSH_ROWS: usize = 100;
const UNREACHED_FLUSH_ROWS: usize = 100_000;

/// The number of cold messages of each online user.
const COLD_ROWS: usize = 20;

/// The number of hot messages of each offline user.
const OFFLINE_ROWS: usize = 2;

/// The number of concurrent requests, which share their fsyncs.
const CONNECTIONS: usize = 64;

/// Fills a data directory. With `--history`, the data is loaded only once for each scale.
pub(super) async fn run(plan: &RunPlan, directory: &Path, scale: Scale) -> Result<(), Failure> {
    let Some(history) = &plan.history else {
        return load(plan, directory, scale).await;
    };
    let saved = history.join(format!(
        "{}-{}-{}",
        scale.accounts, scale.online, scale.conversations
    ));
    if !saved.try_exists()? {
        fs::create_dir_all(history)?;
        let unfinished = tempfile::tempdir_in(history)?;
        load(plan, unfinished.path(), scale).await?;
        fs::rename(unfinished.path(), &saved)?;
    }
    Ok(copy_directory(&saved, directory)?)
}

/// Turns off the activity that the run leaves out, if the server performs it.
pub(super) async fn leave_out_activity(root: &mut Client, scale: Scale) -> Result<(), Failure> {
    let sql = match scale.without {
        Some(Activity::Flushes) => format!(
            "ALTER TABLE day.messages SET TBLPROPERTIES (FLUSH_POLICY = 'rows:{UNREACHED_FLUSH_ROWS}')"
        ),
        Some(Activity::Rollup) => "DROP SCHEDULE day.rollup; DROP TOPIC day.sent".to_owned(),
        _ => return Ok(()),
    };
    root.sql(&sql, json!([])).await.map(drop)
}

fn copy_directory(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy_directory(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    fs::set_permissions(to, fs::metadata(from)?.permissions())
}

async fn load(plan: &RunPlan, directory: &Path, scale: Scale) -> Result<(), Failure> {
    let server = ServerProcess::start_with(&plan.server, directory, "relaxed", &SETTINGS).await?;
    let (port, mut root) = (server.port, Client::sign_in(server.port).await?);
    let tables = format!(
        "CREATE NAMESPACE day;
        CREATE USER TABLE day.messages (conversation INT, number INT, body TEXT, sent_at TIMESTAMP DEFAULT NOW(),
          PRIMARY KEY (conversation, number)) WITH (FLUSH_POLICY = 'rows:{FLUSH_ROWS}');
        CREATE USER TABLE day.answers (id INT PRIMARY KEY, number INT, body TEXT);
        CREATE SHARED TABLE day.totals (conversation INT PRIMARY KEY, messages BIGINT)"
    );
    root.sql(&tables, json!([])).await?;
    let accounts = Accounts::from_root(&root)?;
    let authorization = root.authorization().to_owned();
    for_each_user(port, scale.accounts, |user| {
        Ok((
            authorization.clone(),
            format!("CREATE USER user{user} WITH INTERNAL ROLE user"),
        ))
    })
    .await?;
    for_each_user(port, scale.online, |user| {
        let messages = insert_history(0..COLD_ROWS, scale);
        Ok((
            accounts.authorization_of(user)?,
            format!("{messages}; INSERT INTO day.answers VALUES (1, 0, '')"),
        ))
    })
    .await?;
    root.sql("STORAGE FLUSH TABLE day.messages", json!([]))
        .await?;
    for_each_user(port, scale.accounts, |user| {
        let count = if user < scale.online {
            FLUSH_ROWS - 1 - user % (FLUSH_ROWS - 1)
        } else {
            OFFLINE_ROWS
        };
        Ok((
            accounts.authorization_of(user)?,
            insert_history(COLD_ROWS..COLD_ROWS + count, scale),
        ))
    })
    .await?;
    // The fsync of these statements also makes the rows durable.
    let rollup = "CREATE TOPIC day.sent; ALTER TOPIC day.sent ADD SOURCE day.messages ON INSERT;
        CREATE SCHEDULE day.rollup EVERY '1 second' FROM TOPIC day.sent AS
        INSERT INTO day.totals SELECT conversation, count(*) FROM batch GROUP BY 1
        ON CONFLICT (conversation) DO UPDATE SET messages = totals.messages + EXCLUDED.messages";
    root.sql(rollup, json!([])).await?;
    Ok(())
}

/// Returns an INSERT of messages with negative numbers, because those of the run start at 1.
fn insert_history(numbers: Range<usize>, scale: Scale) -> String {
    let row = |number| format!("({}, -{number}, $${TEXT}$$)", number % scale.conversations);
    let rows = Vec::from_iter(numbers.map(row)).join(", ");
    format!("INSERT INTO day.messages (conversation, number, body) VALUES {rows}")
}

/// Sends the request that `request` returns for each user, as an `Authorization` value and SQL.
async fn for_each_user(
    port: u16,
    users: usize,
    request: impl Fn(usize) -> Result<(String, String), Failure>,
) -> Result<(), Failure> {
    let connection = async |first: usize| {
        let mut client = Client::connect(port).await?;
        for user in (first..users).step_by(CONNECTIONS) {
            let (authorization, sql) = request(user)?;
            client.authorize(&authorization);
            client.sql_body(body(&sql, json!([]))).await?;
        }
        Ok::<_, Failure>(())
    };
    try_join_all((0..CONNECTIONS).map(&connection)).await?;
    Ok(())
}
