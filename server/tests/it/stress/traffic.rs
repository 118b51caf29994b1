//! The users of the stress test, with their writes, reads and live queries. The row with the id 0 is *stable*: nobody deletes it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt as _, StreamExt as _};
use kalam_link::{Client, Live, OfflineOptions, UserId};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::database::{Database, builder, until};
use super::{Checked, Operation, Stress, USERS, expect_equal, operations};
use crate::ws::rust_client_offline::Memory;

pub const OPERATIONS: &[Operation] = operations![
    insert,
    insert_burst,
    insert_batch,
    append,
    stream_answers,
    upsert,
    delete,
    call_procedure,
    transact,
    write_in_cte,
    violate_constraint,
    publish_event,
    replace_file,
    read_all,
    read_by_index,
    compare_live,
    go_online,
    subscribe_as_banned,
];

/// The reads that need no lock, and so continue while all writers wait.
pub const STABLE_READS: &[Operation] =
    operations![read_as_banned, read_stable_rows, delete_unless_stable];

const TABLES: [&str; 2] = ["notes", "posts"];

/// The number of rows that a delete leaves in a user's table.
const ROWS_KEPT: usize = 40;

/// The body of each row but the stable one, by id.
pub type Rows = BTreeMap<u64, String>;

pub struct User {
    pub name: String,
    pub token: String,
    pub data: UserData,
    pub client: Client,
    live: Vec<Live>,
    /// The storage of a device that is offline between two operations.
    device: Memory,
}

/// The model of what a user has stored.
#[derive(Clone)]
pub struct UserData {
    pub rows: BTreeMap<&'static str, Rows>,
    /// The content of the file in `docs`.
    pub file: Option<u64>,
}

impl User {
    pub async fn create(database: &Database, name: &str) -> Self {
        let token = database.create_user(name).await.unwrap();
        let stable =
            "BEGIN; INSERT INTO folders VALUES (0); INSERT INTO notes VALUES (0, 'stable', 0, 0);
            INSERT INTO profiles VALUES (0); COMMIT";
        database.write(&token, stable).await.unwrap();
        let client = database.connect(name, &token).await;
        let mut live = Vec::new();
        for table in TABLES {
            live.push(client.live(select(table), &[]).await.unwrap());
        }
        Self {
            name: name.to_owned(),
            token,
            data: UserData {
                rows: TABLES.map(|table| (table, Rows::new())).into(),
                file: None,
            },
            client,
            live,
            device: Memory::default(),
        }
    }

    /// Compares the stored rows and the file with the model. The model then adopts the rows, so that a loss is reported once.
    pub async fn verify(&mut self, database: &Database) -> Checked {
        for table in TABLES {
            let stored = database.rows(&self.token, &select(table)).await?;
            let expected = self.data.rows.insert(table, parse_rows(&stored)).unwrap();
            compare(
                &format!("{table} of {}", self.name),
                &self.data.rows[table],
                &expected,
            )?;
        }
        let mut content = None;
        if let Some(id) = database
            .rows(&self.token, "SELECT f->>'id' FROM docs")
            .await?[0][0]
            .as_str()
        {
            let path = format!("/v1/files/default/docs/f0001/{id}");
            content = database
                .retry(&path, || database.get(&path).bearer_auth(&self.token))
                .await?
                .as_u64();
        }
        expect_equal("the file", content, self.data.file)
    }

    /// Waits until each live query has the rows of the model.
    pub async fn verify_live(&mut self) -> Checked {
        for (table, live) in TABLES.iter().zip(&mut self.live) {
            let what = format!("live {table} of {}", self.name);
            wait_for_rows(&what, live, &self.data.rows[table]).await?;
        }
        Ok(())
    }

    pub fn table(&mut self, table: &str) -> &mut Rows {
        self.data.rows.get_mut(table).unwrap()
    }
}

async fn wait_for_rows(what: &str, live: &mut Live, expected: &Rows) -> Checked {
    until(async || {
        let error = live.next().now_or_never().flatten().and_then(Result::err);
        let rows = Rows::from_iter(
            live.rows()
                .iter()
                .map(|row| entry(&row.get("id").unwrap(), &row.get("body").unwrap())),
        );
        let what = format!("{what} ({:?}, {error:?})", live.status());
        compare(&what, &rows, expected)
    })
    .await
}

pub fn parse_rows(rows: &Value) -> Rows {
    rows.as_array()
        .unwrap()
        .iter()
        .map(|row| entry(&row[0], &row[1]))
        .collect()
}

pub fn select(table: &str) -> String {
    format!("SELECT id, body FROM {table} WHERE id > 0")
}

fn entry(id: &Value, body: &Value) -> (u64, String) {
    (number(id), body.as_str().unwrap().to_owned())
}

/// Reads an integer of any size.
pub fn number(value: &Value) -> u64 {
    value
        .as_u64()
        .unwrap_or_else(|| value.as_str().unwrap().parse().unwrap())
}

pub fn compare(what: &str, actual: &Rows, expected: &Rows) -> Checked {
    let only_in = |one: &Rows, other: &Rows| {
        Vec::from_iter(
            one.clone()
                .into_iter()
                .filter(|(id, body)| other.get(id) != Some(body))
                .take(5),
        )
    };
    expect_equal(what, only_in(actual, expected), only_in(expected, actual))
}

/// Runs copies of a statement concurrently. Each must add the row `(ID, 'new')` to the table.
async fn add_rows(stress: &Stress, table: &str, count: u64, sql: &str) -> Checked {
    let (mut user, ids) = (
        stress.user().await,
        Vec::from_iter((0..count).map(|_| stress.next_id())),
    );
    let statements = Vec::from_iter(
        ids.iter()
            .map(|id| sql.replace("TABLE", table).replace("ID", &id.to_string())),
    );
    let outcomes = join_all(
        statements
            .iter()
            .map(|sql| stress.database.write(&user.token, sql)),
    )
    .await;
    let written = ids
        .iter()
        .zip(&outcomes)
        .filter(|(_, outcome)| outcome.is_ok());
    user.table(table)
        .extend(written.map(|(id, _)| (*id, "new".to_owned())));
    outcomes
        .into_iter()
        .try_for_each(|outcome| outcome.map(drop))
}

const INSERT: &str = "INSERT INTO TABLE (id, body) VALUES (ID, 'new')";

async fn insert(stress: &Stress) -> Checked {
    add_rows(stress, stress.pick(&TABLES), 1, INSERT).await
}

async fn insert_burst(stress: &Stress) -> Checked {
    add_rows(stress, stress.pick(&TABLES), 16, INSERT).await
}

/// Inserts two notes and a duplicate for each of two users. A batch has no request id, so an attempt with an unknown outcome can
/// commit much later. The ids are therefore negative, which the model ignores.
async fn insert_batch(stress: &Stress) -> Checked {
    let (database, first) = (&stress.database, stress.below(USERS as u64 - 1) as usize);
    let users = [
        stress.users[first].lock().await,
        stress.users[first + 1].lock().await,
    ];
    let [one, other] = [stress.next_id(), stress.next_id()].map(|id| -1 - id as i64);
    let ids = [one, 0, other];
    let mut batches = vec![&users[..]];
    while let Some(batch) = batches.pop() {
        let rows = Vec::from_iter(
            batch
                .iter()
                .flat_map(|user| ids.map(|id| (user.name.clone(), id))),
        );
        let sql = "EXECUTE AS USER $1 (INSERT INTO notes (id, body) VALUES ($2, 'batched'))";
        let body = json!({"sql": sql, "rows": rows});
        let request = || {
            database
                .post("/v1/api/sql/batch")
                .bearer_auth(&database.root)
                .json(&body)
        };
        let response = database.retry(sql, request).await?;
        if response["groups"].is_array() {
            expect_equal("the users of several groups", batch.len(), 2)?;
            batches.extend(batch.chunks(1));
            continue;
        }
        for (index, (name, id)) in rows.into_iter().enumerate() {
            let count = response["counts"][index].as_u64();
            if count.is_none() && id != 0 {
                let alone = format!(
                    "EXECUTE AS USER '{name}' (INSERT INTO notes (id, body) VALUES ({id}, 'batched') ON CONFLICT (id) DO NOTHING)"
                );
                database.write(&database.root, &alone).await?;
            } else {
                expect_equal(sql, count, (id != 0).then_some(1))?;
            }
        }
    }
    let sql = format!("DELETE FROM notes WHERE id IN ({one}, {other}) AND body = 'batched'");
    for user in &users {
        expect_equal(&sql, database.write(&user.token, &sql).await?, 2)?;
    }
    Ok(())
}

async fn call_procedure(stress: &Stress) -> Checked {
    add_rows(stress, "notes", 1, "CALL add_note(ID, 'new')").await
}

async fn transact(stress: &Stress) -> Checked {
    let sql = format!(
        "BEGIN; {INSERT}; SAVEPOINT s; DELETE FROM posts; ROLLBACK TO s; INSERT INTO likes (id) VALUES (ID); COMMIT"
    );
    add_rows(stress, "posts", 1, &sql).await
}

async fn write_in_cte(stress: &Stress) -> Checked {
    add_rows(
        stress,
        stress.pick(&TABLES),
        1,
        &format!("WITH added AS ({INSERT} RETURNING id) SELECT * FROM added"),
    )
    .await
}

async fn append(stress: &Stress) -> Checked {
    let (mut user, table, rest) = (stress.user().await, stress.pick(&TABLES), stress.below(7));
    let sql = format!("UPDATE {table} SET body = body || '+' WHERE id > 0 AND id % 7 = {rest}");
    let count = stress.database.write(&user.token, &sql).await?;
    let changed = Vec::from_iter(
        user.table(table)
            .iter_mut()
            .filter(|(id, _)| *id % 7 == rest),
    );
    let expected = changed.len() as u64;
    changed.into_iter().for_each(|(_, body)| body.push('+'));
    expect_equal(&sql, count, expected)
}

/// Streams into a row of two users, through one client. Each text grows long enough to be stored as a tail.
/// A stream rewrites its text if an append was lost, so each chunk waits until the earlier ones are stored.
async fn stream_answers(stress: &Stress) -> Checked {
    let (table, first) = (
        stress.pick(&TABLES),
        stress.below(USERS as u64 - 1) as usize,
    );
    let users = [
        stress.users[first].lock().await,
        stress.users[first + 1].lock().await,
    ];
    let streams = users.map(async |mut user| {
        let Some(id) = user.data.rows[table].keys().next_back().copied() else {
            return Ok(());
        };
        let chunks = Vec::from_iter([250, 50, 2, 2, 2].map(|count| "tokén ".repeat(count)));
        let (sql, lost) = (
            format!("SELECT body FROM {table} WHERE id = {id}"),
            RefCell::new(Ok(())),
        );
        let wait_until_stored = async |count: usize| {
            sleep(Duration::from_millis(60)).await;
            let expected = json!([[chunks[..count].concat()]]);
            let stored = async || stress.database.rows(&user.token, &sql).await;
            if let Err(violation) =
                until(async || expect_equal(&sql, &stored().await?, &expected)).await
            {
                *lost.borrow_mut() = Err(violation);
            }
        };
        let text = until(async || {
            let key = json!({"id": id}).as_object().unwrap().clone();
            let stream = stress
                .worker
                .stream_into(("default", table), key, "body")
                .on_behalf_of(&user.name);
            let paced = futures::stream::iter(0..chunks.len()).then(async |index| {
                if index > 0 {
                    wait_until_stored(index).await;
                }
                chunks[index].clone()
            });
            match stream.write(paced).await {
                // A stream does not retry before the client's first HTTP response.
                Err(error @ kalam_link::Error::Unreachable { .. }) => Err(error.to_string()),
                other => Ok(other.map_err(|error| error.to_string())),
            }
        });
        expect_equal("the streamed text", text.await??, chunks.concat())?;
        user.table(table).insert(id, chunks.concat());
        lost.into_inner()
    });
    join_all(streams).await.into_iter().collect()
}

async fn upsert(stress: &Stress) -> Checked {
    let (mut user, table, new) = (stress.user().await, stress.pick(&TABLES), stress.next_id());
    let id = user.data.rows[table].keys().next().copied().unwrap_or(new);
    let sql = format!(
        "INSERT INTO {table} (id, body) VALUES ({id}, '{new}') ON CONFLICT (id) DO UPDATE SET body = excluded.body"
    );
    stress.database.write(&user.token, &sql).await?;
    user.table(table).insert(id, new.to_string());
    Ok(())
}

async fn delete(stress: &Stress) -> Checked {
    let (mut user, table) = (stress.user().await, stress.pick(&TABLES));
    let mut ids = user.data.rows[table].keys();
    let last = ids
        .clone()
        .nth_back(ROWS_KEPT)
        .or(ids.next())
        .copied()
        .unwrap_or(1);
    let sql = format!("DELETE FROM {table} WHERE id BETWEEN 1 AND {last}");
    let count = stress.database.write(&user.token, &sql).await?;
    expect_equal(
        &sql,
        count as usize,
        user.table(table).extract_if(..=last, |_, _| true).count(),
    )
}

async fn violate_constraint(stress: &Stress) -> Checked {
    let (user, id) = (stress.user().await, stress.next_id());
    let sql = format!(
        "INSERT INTO notes (id, body, folder) VALUES ({id}, 'lost', 0), {}",
        stress.pick(&["(0, 'duplicate', 0)", "(-1, 'orphan', 1)"])
    );
    match stress.database.write(&user.token, &sql).await {
        Err(error) if error.contains("CONSTRAINT_VIOLATION") => Ok(()),
        other => Err(format!("{sql}: {other:?}")),
    }
}

async fn publish_event(stress: &Stress) -> Checked {
    let (user, id) = (stress.user().await, stress.next_id());
    // The consumer can be faster than the response.
    stress.unconsumed.borrow_mut().insert(id);
    stress
        .database
        .write(
            &user.token,
            &format!("INSERT INTO events (id) VALUES ({id})"),
        )
        .await
        .map(drop)
}

async fn replace_file(stress: &Stress) -> Checked {
    let (mut user, database, content) = (stress.user().await, &stress.database, stress.next_id());
    let upload = || {
        database
            .post("/v1/files/default/docs?name=a.txt")
            .bearer_auth(&user.token)
            .body(content.to_string())
    };
    let file = database.retry("an upload", upload).await?;
    database
        .write(
            &user.token,
            stress.pick(&["TRUNCATE docs", "DELETE FROM docs"]),
        )
        .await?;
    user.data.file = None;
    database
        .write(
            &user.token,
            &format!("INSERT INTO docs VALUES (1, '{file}')"),
        )
        .await?;
    user.data.file = Some(content);
    Ok(())
}

async fn read_all(stress: &Stress) -> Checked {
    stress.user().await.verify(&stress.database).await
}

async fn read_by_index(stress: &Stress) -> Checked {
    let (user, table) = (stress.user().await, stress.pick(&TABLES));
    let (condition, matches) = stress.pick::<(&str, fn(&str) -> bool)>(&[
        ("body = 'new'", |body| body == "new"),
        ("text_match(body, 'new')", |body| body.starts_with("new")),
        ("text_match(body, 'tokén')", |body| {
            body.starts_with("tokén")
        }),
    ]);
    let sql = format!("SELECT count(*)::int FROM {table} WHERE {condition}");
    let expected = user.data.rows[table]
        .values()
        .filter(|body| matches(body))
        .count();
    expect_equal(
        &sql,
        stress.database.rows(&user.token, &sql).await?,
        json!([[expected]]),
    )
}

async fn compare_live(stress: &Stress) -> Checked {
    stress.user().await.verify_live().await
}

/// Queues a note on the offline device. The device then connects, sends the note, and resumes its saved query.
async fn go_online(stress: &Stress) -> Checked {
    let (mut user, id) = (stress.user().await, stress.next_id());
    let open = |urls: &[String]| {
        let options = OfflineOptions::new(UserId::new(&user.name).unwrap());
        let builder = builder(&user.name, &user.token, urls);
        let tables = [("default.notes", &["id"][..])];
        builder
            .offline(user.device.clone(), options, &tables)
            .build()
            .unwrap()
    };
    let client = open(&["http://127.0.0.1:0".to_owned()]);
    let note = json!({"id": id, "body": "queued"});
    let queued = client.outbox().unwrap().insert("default.notes", note).await;
    queued.map_err(|error| error.to_string())?;
    client.close().await;

    let client = open(&stress.database.urls);
    user.table("notes").insert(id, "queued".to_owned());
    let outcome = async {
        let sending = async || client.outbox().unwrap().flush().await;
        until(async || sending().await.map_err(|error| error.to_string())).await?;
        let live = client.live(select("notes"), &[]).await;
        let mut live = live.map_err(|error| error.to_string())?;
        wait_for_rows("the offline device", &mut live, &user.data.rows["notes"]).await
    };
    let outcome = outcome.await;
    client.close().await;
    outcome
}

async fn subscribe_as_banned(stress: &Stress) -> Checked {
    let live = until(async || {
        stress
            .banned
            .client
            .live("SELECT * FROM secrets", &[])
            .await
            .map_err(|error| error.to_string())
    })
    .await?;
    until(async || expect_equal("the status", live.status(), kalam_link::LiveStatus::Live)).await?;
    expect_equal("the secrets of a banned subscriber", live.rows().len(), 0)
}

async fn read_as_banned(stress: &Stress) -> Checked {
    let rows = stress
        .database
        .rows(&stress.banned.token, "SELECT * FROM secrets")
        .await?;
    expect_equal("the secrets of a banned user", rows, json!([]))
}

async fn read_stable_rows(stress: &Stress) -> Checked {
    let sql = "SELECT n.body FROM notes n JOIN likes l ON l.id = n.id WHERE n.price >= 0 AND l.price >= 0";
    expect_equal(
        sql,
        stress.database.rows(&stress.banned.token, sql).await?,
        json!([["stable"]]),
    )
}

async fn delete_unless_stable(stress: &Stress) -> Checked {
    let (database, table) = (&stress.database, stress.pick(&["bans", "posts", "likes"]));
    let sql = format!(
        "DELETE FROM secrets WHERE NOT EXISTS (SELECT 1 FROM {table} WHERE id = 0) RETURNING id"
    );
    let deleted = database.rows(&database.root, &sql).await?;
    if deleted != json!([]) {
        database
            .write(&database.root, "INSERT INTO secrets VALUES (0)")
            .await?;
    }
    expect_equal(&sql, deleted, json!([]))
}
