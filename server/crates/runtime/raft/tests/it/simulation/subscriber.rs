//! A simulated subscriber, which resumes its live query on a random node again and again.

use std::sync::Arc;
use std::time::Duration;

use kalam_link_core::SubscriptionId;
use kalam_link_core::codec::decode_server;
use kalam_link_core::message::{
    Change, ChangeType, ClientMessage, Row, ServerMessage, SubscribeOptions, SubscriptionRequest,
};
use kalam_live::{Conn, ConnOptions, Identity, Output, Peer};
use kalam_model::{Caller, Role, SeqId};
use kalam_state::cluster::UserRows;
use parking_lot::Mutex;

use super::random;
use super::report::{self, Check, check};
use super::runtime::sleep;
use super::tables::{self, Notes, START};
use super::world::{Node, World};

/// The client's state, which outlives its connections.
#[derive(Default)]
struct Subscriber {
    rows: Notes,
    /// The seq up to which everything has been received.
    last: Option<SeqId>,
    is_loading: bool,
}

/// Subscribes until the run ends.
pub async fn run(world: Arc<World>) {
    let subscriber = Arc::<Mutex<Subscriber>>::default();
    loop {
        sleep(random::duration(200)).await;
        if let Some(node) = random::pick(&world.nodes()) {
            let subscriber = Arc::clone(&subscriber);
            // A crash of the node closes the connection.
            let _ = node.run(|node| serve(node, subscriber)).await;
        }
    }
}

/// Drives one connection for a random time, as the server's socket loop does.
async fn serve(node: Node, subscriber: Arc<Mutex<Subscriber>>) {
    if node
        .cluster()
        .catch_up_with(UserRows::of(&tables::user()), Duration::ZERO)
        .await
        .is_err()
        || !node.serves_user()
    {
        return;
    }
    let mut connection = subscribe(&node, subscriber.lock().last);
    subscriber.lock().is_loading = true;
    let (queue, mut hang_up) = (
        Arc::clone(connection.queue()),
        sleep(random::duration(1_000)),
    );
    loop {
        connection.take_events(START);
        let Some(output) = connection.poll_output() else {
            let (host, stored) = (node.process.host, tables::notes(&node.store.snapshot()));
            let shown = subscriber.lock().rows.clone();
            check!(
                Subscribers,
                shown == stored,
                "host{host} has {stored:?}, but its subscriber has {shown:?}"
            );
            tokio::select! {
                biased;
                () = queue.notified() => continue,
                () = &mut hang_up => return,
            }
        };
        match output {
            Output::Send(frame) => {
                subscriber.lock().receive(decode_server(&frame).unwrap());
            }
            Output::Recheck(_) => connection.rechecked(Some(identity())),
            Output::Load(job) => {
                sleep(random::latency(10)).await;
                let loaded = job.run();
                if !node.serves_user() {
                    return;
                }
                sleep(random::latency(10)).await;
                connection.loaded(loaded, START);
            }
            Output::Close { .. } => return report::count("connection closed by a snapshot"),
            _ => panic!("unexpected output"),
        }
    }
}

fn subscribe(node: &Node, from: Option<SeqId>) -> Conn {
    let peer = Peer {
        client_addr: None,
        transport: "websocket",
    };
    let mut connection = node
        .live
        .connect(peer, &Arc::new(ConnOptions::default()), START);
    connection.upgraded(identity());
    let subscription = SubscriptionRequest {
        id: SubscriptionId::new("notes"),
        sql: "SELECT * FROM notes".to_owned(),
        params: None,
        options: Some(SubscribeOptions {
            from,
            ..SubscribeOptions::default()
        }),
    };
    connection.handle_message(
        ClientMessage::Subscribe {
            subscription,
            seq_sum: None,
            waits_for_schema: false,
        },
        START,
    );
    if from.is_some() {
        report::count("resumed subscription");
    }
    connection
}

fn identity() -> Identity {
    Identity {
        caller: Caller::new(tables::user(), Role::User),
        user_version: 1,
        expires_at: None,
    }
}

impl Subscriber {
    /// Handles a message. The history of deletes is never purged, so no node may refuse to resume.
    fn receive(&mut self, message: ServerMessage) {
        match message {
            ServerMessage::AuthSuccess(_)
            | ServerMessage::SubscriptionAck(_)
            | ServerMessage::Commit { .. }
            | ServerMessage::Progress { .. } => {}
            ServerMessage::InitialDataBatch {
                rows,
                batch_control,
                ..
            } => {
                for row in &rows {
                    let seq = SeqId(number(row, "_seq"));
                    self.check_is_new(seq);
                    self.rows.insert(number(row, "id") as i64, seq);
                }
                (self.last, self.is_loading) = (batch_control.last_seq_id, false);
            }
            ServerMessage::Change(change) | ServerMessage::PartialChange(change) => {
                self.apply(&change)
            }
            other => {
                report::violation(Check::Subscribers, format!("unexpected message: {other:?}"))
            }
        }
    }

    fn apply(&mut self, change: &Change) {
        let seq = change.seq.unwrap();
        let row = &change.rows.as_ref().or(change.old_values.as_ref()).unwrap()[0];
        let id = number(row, "id") as i64;
        self.check_is_new(seq);
        let replaced = match change.change_type {
            ChangeType::Insert | ChangeType::Update => self.rows.insert(id, seq),
            ChangeType::Delete => self.rows.remove(&id),
        };
        if !self.is_loading {
            let old_row = change.old_values.iter().flatten().next();
            let old_seq = change
                .old_seq
                .or_else(|| old_row.map(|old| SeqId(number(old, "_seq"))));
            check!(
                Subscribers,
                replaced == old_seq,
                "{change:?} does not follow {replaced:?}"
            );
            self.last = Some(seq);
        }
    }

    fn check_is_new(&self, seq: SeqId) {
        check!(
            Subscribers,
            Some(seq) > self.last,
            "{seq} arrived after {:?}",
            self.last
        );
    }
}

fn number(row: &Row, column: &str) -> u64 {
    row.raw(column).unwrap().trim_matches('"').parse().unwrap()
}
