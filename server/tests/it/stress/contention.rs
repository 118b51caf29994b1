//! The writes of the stress test that compete for rows, or that span several requests.

use futures::future::join_all;
use kalam_link::{Error, TransactionOptions};
use serde_json::json;

use super::database::until;
use super::{Checked, Operation, Stress, expect_equal, operations};
use crate::harness::PgClient;

pub const OPERATIONS: &[Operation] = operations![
    increment,
    transfer,
    read_total,
    book_last_seat,
    archive_inbox,
    copy_rows,
    write_local_time,
    add_readings
];

async fn increment(stress: &Stress) -> Checked {
    let user = stress.user().await;
    let sql = "UPDATE counters SET n = n + 1 WHERE id = 0";
    expect_equal(sql, stress.database.write(&user.token, sql).await?, 1)?;
    stress.increments.set(stress.increments.get() + 1);
    Ok(())
}

/// Checks that each increment has committed exactly once. No user may be writing.
pub async fn verify_counter(stress: &Stress) -> Checked {
    let (database, sql) = (&stress.database, "SELECT n FROM counters WHERE id = 0");
    let stored = database.rows(&database.root, sql).await?;
    expect_equal(sql, stored, json!([[stress.increments.get()]]))
}

/// Moves money in an interactive transaction. The client computes the balances, so a lost update changes the total.
async fn transfer(stress: &Stress) -> Checked {
    let (user, from, amount) = (stress.user().await, stress.below(3), stress.below(9) as i64);
    let (isolation, lock) = stress.pick(&[("SERIALIZABLE", ""), ("READ COMMITTED", "FOR UPDATE")]);
    let attempt = async || {
        let transaction = user.client.begin(&TransactionOptions::default()).await?;
        let setting = format!("SET TRANSACTION ISOLATION LEVEL {isolation}");
        transaction.query(setting, &[]).await?;
        for (id, change) in [(from, -amount), ((from + 1) % 3, amount)] {
            let read = format!("SELECT balance FROM accounts WHERE id = {id} {lock}");
            let response = transaction.query(read, &[]).await?;
            let balance = response.results[0].rows.as_ref().unwrap()[0][0].as_i64();
            let balance = balance.unwrap() + change;
            let write = format!("UPDATE accounts SET balance = {balance} WHERE id = {id}");
            transaction.query(write, &[]).await?;
        }
        transaction.commit().await
    };
    until(async || attempt().await.map_err(|error: Error| error.to_string())).await
}

async fn read_total(stress: &Stress) -> Checked {
    let (database, sql) = (&stress.database, "SELECT sum(balance)::int FROM accounts");
    expect_equal(sql, database.rows(&database.root, sql).await?, json!([[0]]))
}

/// Three concurrent transactions book the only seat of an event, which `assert_true` guards.
async fn book_last_seat(stress: &Stress) -> Checked {
    let (user, database, event) = (stress.user().await, &stress.database, stress.next_id());
    let book = async |guest: u32| {
        let sql = format!(
            "BEGIN; SELECT assert_true(count(*) < 1, 'sold out') FROM bookings WHERE event = {event};
             INSERT INTO bookings VALUES ({event}, {guest}); COMMIT"
        );
        database.write(&user.token, &sql).await
    };
    let mut booked = Vec::new();
    for (guest, outcome) in join_all([0, 1, 2].map(book)).await.iter().enumerate() {
        match outcome {
            Ok(_) => booked.push([guest]),
            // The violation also quotes the SQL text.
            Err(error) => expect_equal(error, error.matches("sold out").count() > 1, true)?,
        }
    }
    expect_equal("the successful bookings", booked.len(), 1)?;
    let sql = format!("SELECT guest FROM bookings WHERE event = {event}");
    expect_equal(&sql, database.rows(&user.token, &sql).await?, json!(booked))
}

/// Moves rows with a transactional TRUNCATE while others are inserted. Each row must end up in exactly one table.
async fn archive_inbox(stress: &Stress) -> Checked {
    let (user, database) = (stress.user().await, &stress.database);
    let ids = [(); 2].map(|()| stress.next_id());
    let insert = async {
        for id in ids {
            let sql = format!("INSERT INTO inbox VALUES ({id})");
            database.write(&user.token, &sql).await?;
        }
        Checked::Ok(())
    };
    let attempt = async || {
        let transaction = user.client.begin(&TransactionOptions::default()).await?;
        for sql in ["INSERT INTO archive SELECT * FROM inbox", "TRUNCATE inbox"] {
            transaction.query(sql.to_owned(), &[]).await?;
        }
        transaction.commit().await
    };
    let archive = until(async || attempt().await.map_err(|error: Error| error.to_string()));
    tokio::try_join!(insert, archive)?;
    let sql = format!(
        "SELECT id::int FROM (SELECT id FROM inbox UNION ALL SELECT id FROM archive) AS all_rows WHERE id >= {} ORDER BY 1",
        ids[0]
    );
    let stored = database.rows(&user.token, &sql).await?;
    expect_equal(&sql, stored, json!(ids.map(|id| [id])))
}

/// Copies rows in, updates one by its key on any node, and deletes them again. A COPY with an unknown outcome can commit much
/// later, so each attempt has new negative ids, which the model ignores.
async fn copy_rows(stress: &Stress) -> Checked {
    let (user, database, count) = (stress.user().await, &stress.database, 1 + stress.below(40));
    let table = stress.pick(&["notes", "samples"]);
    let copy = format!("COPY {table} (id, body) FROM STDIN");
    let ids = until(async || {
        let ids = Vec::from_iter((0..count).map(|_| format!("-{}", stress.next_id() + 1)));
        let data = String::from_iter(ids.iter().map(|id| format!("{id}\tcopied\n")));
        let (address, name) = (stress.pick(&database.postgres), [("user", &*user.name)]);
        let client = PgClient::log_in(address, &name, &user.token).await;
        let mut client = client.map_err(|error| error.to_string())?;
        let copying = client.copy_in(&copy, &data, 100);
        let response = copying.await;
        let copied = response["results"][0]["row_count"].as_u64();
        let is_committed = response["error"].is_null() && response["transaction"] == "closed";
        expect_equal(
            &response.to_string(),
            (is_committed, copied),
            (true, Some(count)),
        )?;
        Ok(ids)
    });
    let ids = ids.await?;
    let sql = format!(
        "UPDATE {table} SET body = 'updated' WHERE id = {} AND body = 'copied'",
        ids[0]
    );
    expect_equal(&sql, database.write(&user.token, &sql).await?, 1)?;
    let sql = format!("DELETE FROM {table} WHERE id IN ({})", ids.join(", "));
    expect_equal(&sql, database.write(&user.token, &sql).await?, count)
}

/// Writes a local time on any node, which must apply the session's zone, also across a change to daylight saving time.
async fn write_local_time(stress: &Stress) -> Checked {
    let (user, database, id) = (stress.user().await, &stress.database, stress.next_id());
    let (zone, utc) = stress.pick(&[
        ("America/New_York", "2024-03-10 16:00:00+00"),
        ("Australia/Lord_Howe", "2024-03-10 01:00:00+00"),
    ]);
    let sql = format!(
        "INSERT INTO meetings VALUES ({id}, TIMESTAMPTZ '2024-03-09 12:00' + INTERVAL '1 day') ON CONFLICT DO NOTHING"
    );
    let write = until(async || {
        let session = [("user", &*user.name), ("TimeZone", zone)];
        let client = PgClient::log_in(stress.pick(&database.postgres), &session, &user.token).await;
        let response = client.map_err(|error| error.to_string())?.sql(&sql).await;
        let is_committed = response["error"].is_null() && response["transaction"] == "closed";
        expect_equal(&response.to_string(), is_committed, true)
    });
    write.await?;
    let sql = format!("SELECT at::text FROM meetings WHERE id = {id}");
    expect_equal(
        &sql,
        database.rows(&user.token, &sql).await?,
        json!([[utc]]),
    )
}

/// Writes without an fsync, which leaves sectors for a power loss to drop.
async fn add_readings(stress: &Stress) -> Checked {
    let sql = "INSERT INTO readings SELECT repeat('reading ', 40) FROM generate_series(1, 10)";
    let user = stress.user().await;
    expect_equal(sql, stress.database.write(&user.token, sql).await?, 10)
}
