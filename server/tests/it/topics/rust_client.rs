//! The Rust client's topic consumer.

use std::sync::Mutex;

use futures::{StreamExt as _, stream};
use kalam_link::{Error, Event, HandlerError};
use serde_json::json;
use tokio::sync::Notify;

use super::{connect, consume_offsets, group_columns, run_as, start, until_group_has, write};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_message_is_redelivered_before_the_users_next_one() {
    let node = start().await;
    write(&node, 0, &["ann", "ann", "bob"]).await;
    let (client, mut seen) = (connect(&node).await, Vec::new());
    let handler = |event: Event| {
        seen.push((event.offset, event.attempt));
        let fails = (event.offset, event.attempt) == (0, 1);
        std::future::ready(if fails { Err("not yet") } else { Ok(()) })
    };
    let consumer = client.consume("news", "g").namespace("ai");
    let done = until_group_has(&node, "lag", 0);
    consumer.run_until(done, handler).await.unwrap();
    assert_eq!(seen, [(0, 1), (2, 1), (0, 2), (1, 1)]);

    // The CONSUME that is still waiting nacks whatever it receives.
    write(&node, 3, &["bob"]).await;
    assert_eq!(
        consume_offsets(&connect(&node).await, "WAIT 300").await,
        [3]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_connection_cancels_the_handler_and_the_worker_continues() {
    let node = start().await;
    write(&node, 0, &["ann", "ann"]).await;
    let client = connect(&node).await;
    let (handled, last) = (Mutex::new(Vec::new()), Notify::new());
    let handler = |event: Event| {
        let (client, handled, last) = (&client, &handled, &last);
        async move {
            if (event.offset, event.attempt) == (0, 1) {
                client.break_connection();
                std::future::pending::<()>().await;
            }
            handled.lock().unwrap().push(event.offset);
            if event.offset == 1 {
                last.notify_one();
            }
            Ok::<_, Error>(())
        }
    };
    let consumer = client.consume("ai.news", "g");
    consumer.run_until(last.notified(), handler).await.unwrap();
    assert_eq!(*handled.lock().unwrap(), [0, 1]);
    assert_eq!(group_columns(&node, "lag").await, json!(["0"]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permanent_error_stops_the_worker() {
    let node = start().await;
    let client = connect(&node).await;
    let run = |topic| {
        let consumer = client.consume(topic, "g");
        consumer.run(|_| std::future::ready(Ok::<_, Error>(())))
    };
    assert_eq!(
        run("ai.nothing").await.unwrap_err().code(),
        Some("NOT_FOUND")
    );
    let no_name = run("ai.news; SELECT 1").await;
    assert!(matches!(no_name, Err(Error::TopicName(_))));
    let (closed, ()) = tokio::join!(run("ai.news"), async {
        until_group_has(&node, "lag", 0).await;
        client.close().await;
    });
    assert!(matches!(closed, Err(Error::Closed)), "{closed:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_fails_a_message_for_good_or_at_the_attempt_limit() {
    let node = start().await;
    let limit = "ALTER TOPIC ai.news SET MAX_ATTEMPTS 2 FOR GROUP 'g'";
    node.sql_ok("root", limit).await;
    write(&node, 0, &["ann", "ann", "ann"]).await;
    let (client, mut seen) = (connect(&node).await, Vec::new());
    let handler = |event: Event| {
        seen.push(event.offset);
        std::future::ready(match event.offset {
            0 => Err(HandlerError::Permanent("it's over".to_owned())),
            1 => Err(HandlerError::Temporary("busy".to_owned())),
            _ => Ok(()),
        })
    };
    let (consumer, done) = (
        client.consume("ai.news", "g"),
        until_group_has(&node, "lag", 0),
    );
    consumer.run_with(done, handler).await.unwrap();
    assert_eq!(seen, [0, 1, 1, 2]);
    let errors = node.sql_ok("root", "SELECT error FROM system.failed_messages");
    let errors = errors.await["results"][0]["rows"].take();
    assert_eq!(errors, json!([["it's over"], ["busy"]]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_stream_ends_when_its_user_deletes_the_row() {
    let node = start().await;
    write(&node, 0, &["ann", "ann"]).await;
    run_as(&node, "ann", "DELETE FROM ai.notes WHERE id = 0").await;
    let (client, started) = (connect(&node).await, Mutex::new(Vec::new()));
    let ann = client.connect_as("ann").unwrap();
    let handler = async |event: Event| {
        started.lock().unwrap().push(event.offset);
        let chunks = stream::iter(["Grüß", " dich"].map(str::to_owned)).chain(stream::pending());
        let target = client.stream_into(("ai", "notes"), event.key.unwrap(), "body");
        target.on_behalf_of("ann").write(chunks).await.map(drop)
    };
    let user = async {
        let streamed = "SELECT id FROM ai.notes WHERE body = 'Grüß dich'";
        let mut live = ann.live(streamed, &[]).await.unwrap();
        while live.next().await.unwrap().unwrap().rows.is_empty() {}
        ann.query("DELETE FROM ai.notes", &[]).await.unwrap();
        until_group_has(&node, "lag", 0).await;
    };
    let consumer = client.consume("ai.news", "g").run_while(|event| {
        let sql = "SELECT id FROM ai.notes WHERE id = $1".to_owned();
        (sql, vec![event.row["id"].clone()])
    });
    consumer.run_until(user, handler).await.unwrap();
    assert_eq!(*started.lock().unwrap(), [1]);

    let root = client.connect_as("root").unwrap();
    assert!(root.query("SELECT 1", &[]).await.is_err());
    node.stop().await;
}
