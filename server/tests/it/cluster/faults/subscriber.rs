//! A subscriber that resumes on the next node whenever its socket fails, and also at regular intervals.
//!
//! It must receive each writer's numbers exactly once and in order. It speaks the protocol itself, because a client
//! library would hide duplicates and resyncs.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};
use tokio_tungstenite::connect_async;
use tokio_tungstenite::tungstenite::Message;

use super::workload::{PATIENCE, PAUSE, Shared};
use crate::harness::Session;

/// The number of messages after which a subscriber moves to another node.
const MESSAGES_PER_SOCKET: usize = 100;

/// The close codes for a shutdown and for "try again later".
const RETRYABLE: [u16; 2] = [1_001, 1_013];

struct Subscriber {
    shared: Arc<Shared>,
    index: usize,
    /// The seq up to which everything has been received.
    from: Option<u64>,
}

/// Runs until the task is aborted.
pub async fn run(shared: Arc<Shared>, index: usize) {
    let mut subscriber = Subscriber {
        shared: Arc::clone(&shared),
        index,
        from: None,
    };
    for node in shared.nodes.iter().cycle().skip(index) {
        subscriber.follow(node).await;
        sleep(PAUSE).await;
    }
}

impl Subscriber {
    /// Receives rows from one node. Returns `None` if the socket has failed.
    async fn follow(&mut self, node: &Session) -> Option<()> {
        let url = format!("{}/v1/ws", node.url.replace("http://", "ws://"));
        let (mut socket, _) = timeout(PATIENCE, connect_async(url)).await.ok()?.ok()?;
        // The server from which `rolling_upgrade` starts sends `seq` and `resync` only on request.
        let protocol = json!({"features": ["seq", "resync"]});
        let mut outgoing = vec![
            json!({"type": "authenticate", "method": "jwt", "token": node.token, "protocol": protocol}),
            json!({"type": "subscribe", "subscription": {"id": "s", "sql": "SELECT * FROM events", "options": {"from": self.from}}}),
        ];
        for _ in 0..MESSAGES_PER_SOCKET + self.index {
            for message in std::mem::take(&mut outgoing) {
                socket.send(Message::text(message.to_string())).await.ok()?;
            }
            match timeout(PATIENCE, socket.next()).await.ok()??.ok()? {
                Message::Text(text) => {
                    outgoing.extend(self.handle(&serde_json::from_str(&text).unwrap()))
                }
                Message::Close(frame) => {
                    assert!(
                        frame
                            .as_ref()
                            .is_some_and(|frame| RETRYABLE.contains(&u16::from(frame.code))),
                        "{frame:?}"
                    );
                    return None;
                }
                _ => {}
            }
        }
        Some(())
    }

    /// Checks a message, and returns the reply to it.
    fn handle(&mut self, message: &Value) -> Option<Value> {
        let seq = match message["type"].as_str().unwrap() {
            "auth_success" | "commit" | "progress" => return None,
            "subscription_ack" => {
                self.shared
                    .resumes
                    .fetch_add(u64::from(self.from.is_some()), Ordering::Relaxed);
                return None;
            }
            "initial_data_batch" => message["batch_control"]["last_seq_id"].as_u64(),
            "change" if message["change_type"] == "insert" => message["seq"].as_u64(),
            _ => panic!("unexpected message: {message}"),
        };
        assert!(
            seq.is_some() && seq >= self.from,
            "after {:?}: {message}",
            self.from
        );
        self.from = seq;
        let mut received = self.shared.received[self.index].lock().unwrap();
        for row in message["rows"].as_array().unwrap() {
            let ids = &mut received[usize::try_from(row["writer"].as_u64().unwrap()).unwrap()];
            ids.push(row["id"].clone());
            assert_eq!(row["number"], ids.len(), "a gap or a duplicate: {row}");
        }
        (message["batch_control"]["has_more"] == true)
            .then(|| json!({"type": "next_batch", "subscription_id": "s"}))
    }
}
