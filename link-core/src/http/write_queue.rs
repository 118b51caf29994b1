//! The queue that keeps a client's writes in order. It has one request in flight, and the writes that wait form the next
//! batch. The driver sends the requests, and passes each outcome to its caller.

use crate::auth::Token;
use crate::json::Object;
use crate::statements::{Piece, pieces, split};

/// The route of a batch.
pub const WRITES_PATH: &str = "/v1/api/writes";

/// The maximum number of writes in a batch.
const BATCH_WRITES_MAX: usize = 128;

/// The size after which a batch takes no further write.
pub const BATCH_BYTES_MAX: usize = 1_000_000;

/// Returns whether `sql` is one statement that can write rows. Only such a statement joins a queue by itself.
#[must_use]
pub fn is_ordered(sql: &str) -> bool {
    let mut statements = split(sql);
    let (Some(statement), None) = (statements.next(), statements.next()) else {
        return false;
    };
    let mut words = pieces(statement.text).filter(|(piece, _)| *piece == Piece::Word);
    let is_write = |word: &str| {
        let mut writes = ["INSERT", "UPDATE", "DELETE", "TRUNCATE"].into_iter();
        writes.any(|write| write.eq_ignore_ascii_case(word))
    };
    match words.next() {
        Some((_, first)) if first.eq_ignore_ascii_case("WITH") => {
            words.any(|(_, word)| is_write(word))
        }
        first => first.is_some_and(|(_, word)| is_write(word) || word.eq_ignore_ascii_case("CALL")),
    }
}

/// The writes of one client as one user, oldest first.
#[derive(Debug)]
pub struct WriteQueue {
    /// The writer's random id. Without one, the server stores nothing, and a request must not be repeated.
    writer: Option<String>,
    writes: Vec<QueuedWrite>,
    last_number: u64,
    /// The number of writes at the front that are in flight.
    sent: usize,
    /// The number of writes at the front that are sent one by one, because their batch has failed.
    suspects: usize,
    /// The user of the last token, while the queue is busy.
    user: Option<String>,
}

/// A write that has no outcome yet.
#[derive(Debug)]
struct QueuedWrite {
    number: u64,
    /// The body that `/v1/api/sql` would get.
    request: String,
    /// The user whose writes this one had to wait for.
    user: Option<String>,
    is_cancelled: bool,
}

/// The next action of a queue's driver.
#[derive(Debug, PartialEq, Eq)]
pub enum QueueAction {
    Idle,
    /// Fail the write with this number, because the token now belongs to another user.
    UserChanged(u64),
    /// Post `body` to [`WRITES_PATH`], and then call [`WriteQueue::finish`].
    SendBatch(String),
}

impl WriteQueue {
    #[must_use]
    pub const fn new(writer: Option<String>) -> Self {
        Self {
            writer,
            writes: Vec::new(),
            last_number: 0,
            sent: 0,
            suspects: 0,
            user: None,
        }
    }

    /// Adds a write and returns its number. `request` is the JSON body that `/v1/api/sql` would get.
    pub fn push(&mut self, request: String) -> u64 {
        if self.writes.is_empty() {
            self.user = None;
        }
        self.last_number += 1;
        self.writes.push(QueuedWrite {
            number: self.last_number,
            request,
            user: self.user.clone(),
            is_cancelled: false,
        });
        self.last_number
    }

    /// Gives up a write, which may still commit if it was sent. Returns true if no caller waits for the request in flight,
    /// which the driver then aborts.
    pub fn cancel(&mut self, number: u64) -> bool {
        for write in &mut self.writes {
            write.is_cancelled |= write.number == number;
        }
        let sent = &self.writes[..self.sent];
        !sent.is_empty() && sent.iter().all(|write| write.is_cancelled)
    }

    /// Returns the action for the oldest writes. Call it again with the new token if the server has rejected `token`.
    pub fn next_action(&mut self, token: Option<&str>) -> QueueAction {
        self.sent = 0;
        self.writes.retain(|write| !write.is_cancelled);
        self.user = token.and_then(Token::subject_of);
        for index in 0..self.writes.len() {
            let user = &mut self.writes[index].user;
            if user.is_some() && *user != self.user {
                return QueueAction::UserChanged(self.writes.remove(index).number);
            }
            user.clone_from(&self.user);
        }
        if self.writes.is_empty() {
            return QueueAction::Idle;
        }
        let writer = self.writer.as_ref().map(|id| {
            let mut writer = Object::new();
            writer.text("id", id);
            writer.end()
        });
        let offered = if self.suspects > 0 { 1 } else { usize::MAX };
        let mut writes = self
            .writes
            .iter()
            .take(offered)
            .map(|write| (write.number, "", &*write.request));
        let (body, sent) = batch_body(writer.as_deref(), &mut writes);
        self.sent = sent;
        QueueAction::SendBatch(body)
    }

    /// Ends the request in flight. `status` is 0 without a response, and `outcomes` counts the response's outcomes.
    ///
    /// Returns the numbers of the writes that are done. Without outcomes, the request's result is that of each of them. If
    /// no request is in flight, the driver could not get a token, which fails all writes.
    pub fn finish(&mut self, status: u16, outcomes: usize) -> Vec<u64> {
        let sent = std::mem::take(&mut self.sent);
        let done = match (status, outcomes) {
            _ if sent == 0 => self.writes.len(),
            (429 | 503, 1..) => {
                // The next write probably fails too, and each failure would send all later ones again.
                self.suspects = self.suspects.max(sent);
                outcomes.min(sent)
            }
            (_, 1..) => outcomes.min(sent),
            (400 | 413, _) if sent > 1 => {
                self.suspects = sent;
                0
            }
            _ => sent,
        };
        self.suspects = self.suspects.saturating_sub(done);
        self.writes
            .drain(..done)
            .map(|write| write.number)
            .collect()
    }
}

/// Builds the body of a batch from the first writes, each a number, an id and a request. Also returns how many it has taken.
pub(crate) fn batch_body(
    writer: Option<&str>,
    writes: &mut dyn Iterator<Item = (u64, &str, &str)>,
) -> (String, usize) {
    let (mut list, mut count) = (String::from("["), 0);
    for (number, id, request) in writes.take(BATCH_WRITES_MAX) {
        if count > 0 {
            if list.len() + request.len() > BATCH_BYTES_MAX {
                break;
            }
            list.push(',');
        }
        let mut write = Object::extending(request);
        write.number("number", Some(number));
        write.text("id", id);
        list += &write.end();
        count += 1;
    }
    list.push(']');
    let mut body = Object::new();
    if let Some(writer) = writer {
        body.raw("writer", writer);
    }
    body.raw("writes", &list);
    (body.end(), count)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json::{items, number_field};
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    /// Tokens whose subjects are `a` and `b`.
    const TOKENS: [&str; 2] = ["e30.eyJzdWIiOiJhIn0.c", "e30.eyJzdWIiOiJiIn0.c"];

    fn queue_of(sizes: &[usize]) -> WriteQueue {
        let mut queue = WriteQueue::new(Some("w".to_owned()));
        for size in sizes {
            queue.push(format!(r#"{{"sql":"{}"}}"#, "x".repeat(*size)));
        }
        queue
    }

    fn next_batch(queue: &mut WriteQueue) -> Vec<u64> {
        let QueueAction::SendBatch(body) = queue.next_action(Some(TOKENS[0])) else {
            panic!("no batch");
        };
        let writes = items(&body, "writes").into_iter();
        writes
            .filter_map(|write| number_field(write, "number"))
            .collect()
    }

    #[test]
    fn only_single_row_writes_are_ordered() {
        for sql in [
            "/* a */ insert into t values (1);",
            "WITH a AS (SELECT 1) DELETE FROM t",
        ] {
            assert!(is_ordered(sql), "{sql}");
        }
        assert!(is_ordered("call f($1)"));
        for sql in [
            "",
            "WITH call AS (SELECT 1) SELECT 1",
            "SELECT 1 FOR UPDATE",
            "WITH a AS (SELECT 'insert') SELECT 1",
            "DELETE FROM t; DELETE FROM u",
            "EXECUTE AS USER 'a' (DELETE FROM t)",
        ] {
            assert!(!is_ordered(sql), "{sql}");
        }
    }

    #[test]
    fn a_batch_is_limited_by_count_and_size() {
        assert_eq!(next_batch(&mut queue_of(&[1; 200])).len(), 128);
        let mut queue = queue_of(&[1, 2_000_000, 1]);
        for number in 1..=3 {
            assert_eq!(next_batch(&mut queue), [number]);
            assert_eq!(queue.finish(200, 1), [number]);
        }
    }

    #[test]
    fn writes_without_an_outcome_are_sent_again() {
        let mut queue = queue_of(&[1; 4]);
        next_batch(&mut queue);
        assert_eq!(queue.finish(409, 2), [1, 2]);
        assert_eq!(next_batch(&mut queue), [3, 4]);
        assert_eq!(queue.finish(400, 0), [0; 0]);
        assert_eq!(next_batch(&mut queue), [3]);
        assert_eq!(queue.finish(400, 0), [3]);
    }

    #[test]
    fn waiting_writes_do_not_run_as_another_user() {
        let mut queue = queue_of(&[1]);
        next_batch(&mut queue);
        queue.push("{}".to_owned());
        queue.finish(200, 1);
        assert_eq!(
            queue.next_action(Some(TOKENS[1])),
            QueueAction::UserChanged(2)
        );
        queue.push("{}".to_owned());
        assert_eq!(next_batch(&mut queue), [3]);
    }

    #[test]
    fn a_request_is_aborted_when_all_its_writes_are_cancelled() {
        let mut queue = queue_of(&[1; 3]);
        assert!(!queue.cancel(1));
        assert_eq!(next_batch(&mut queue), [2, 3]);
        assert_eq!([queue.cancel(2), queue.cancel(3)], [false, true]);
    }
}
