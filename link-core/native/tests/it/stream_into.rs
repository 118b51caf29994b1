//! Tests how streams share their requests, and how they handle each response to a batch.

use std::time::Duration;

use futures::channel::mpsc;
use futures::future::join_all;
use kalam_link::{RowObject, json};

use crate::client;
use crate::mock_server::Server;

#[tokio::test]
async fn every_append_is_applied_once_whatever_happens_to_its_batch() {
    for status in [200, 404, 429, 503] {
        let mut server = Server::start().await;
        let client = client(&server);
        let (mut senders, mut streams) = (Vec::new(), Vec::new());
        for id in 0..4 {
            let (sender, chunks) = mpsc::unbounded();
            sender.unbounded_send("é".to_owned()).unwrap();
            let key = RowObject::from_iter([("id".to_owned(), json!(id))]);
            let target = client.stream_into(("app", "notes"), key, "body");
            streams.push(target.pause(Duration::from_millis(20)).write(chunks));
            senders.push(sender);
        }
        let (mut texts, mut batches) = (vec![String::new(); 4], 0);
        let serving = async {
            loop {
                let request = server.request().await;
                let is_batch = request.path.ends_with("/batch");
                batches += usize::from(is_batch);
                let rows = match request.body["rows"].as_array() {
                    Some(rows) => rows.clone(),
                    None => vec![request.body["params"].clone()],
                };
                if is_batch && batches == 1 {
                    let groups =
                        Vec::from_iter(rows.iter().map(|row| row[2].as_u64().unwrap() / 3));
                    request.reply(status, &json!({"groups": groups}));
                    senders.clear();
                    continue;
                }
                for row in &rows {
                    let row = row.as_array().unwrap();
                    let id = row.last().unwrap().as_u64().unwrap() as usize;
                    assert!(texts[id].is_empty() || row[1] == texts[id].chars().count());
                    texts[id].push_str(row[0].as_str().unwrap());
                    // The streams continue until they have shared a request.
                    if let Some(sender) = senders.get(id) {
                        sender.unbounded_send("🦀".to_owned()).unwrap();
                    }
                }
                if is_batch {
                    request.reply(200, &json!({"counts": vec![1; rows.len()]}));
                } else {
                    request.succeed(&json!([{"row_count": 1, "as_user": "alice"}]));
                }
            }
        };
        let written = tokio::select! {
            written = join_all(streams) => written,
            () = serving => unreachable!(),
        };
        assert_eq!(
            Vec::from_iter(written.into_iter().map(Result::unwrap)),
            texts
        );
    }
}

#[tokio::test]
async fn an_interrupted_first_write_is_resent_with_its_id() {
    let mut server = Server::start().await;
    let client = client(&server);
    let writing = async {
        client.query("SELECT 1", &[]).await.unwrap();
        let key = RowObject::from_iter([("id".to_owned(), json!(1))]);
        let target = client.stream_into(("app", "notes"), key, "body");
        let chunks = futures::stream::iter(["a".to_owned()]);
        assert_eq!(target.write(chunks).await.unwrap(), "a");
    };
    let serving = async {
        let results = json!([{"row_count": 1, "as_user": "alice"}]);
        server.request().await.succeed(&results);
        let first = server.request().await;
        let body = first.body.clone();
        first.break_off();
        let second = server.request().await;
        assert_eq!(second.body, body);
        second.succeed(&results);
    };
    tokio::join!(writing, serving);
}
