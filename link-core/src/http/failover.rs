//! Decides whether and where an HTTP request is sent again when a node of a cluster fails. The driver sends the
//! requests and keeps the time. `docs/sdk/failover.md` describes the rules.

use crate::error::ErrorCode;
use crate::json::{field, items, text_field};
use crate::retry::{HINT_PAUSE_MS, Outcome, outage_pause_ms};
use crate::statements::{Piece, pieces, split};
use crate::time::Millis;

/// The interval between health checks of a server that has not responded to a request yet.
pub const HEALTH_CHECK_INTERVAL_MS: u64 = 2_000;

/// The time after which a server that has not responded to a health check counts as unresponsive.
pub const HEALTH_CHECK_TIMEOUT_MS: u64 = 3_000;

/// The response header with the URL of the node that leads the caller's Raft group, if that is another node.
pub const LEADER_HEADER: &str = "kalamdb-leader";

/// The time after which a request no longer waits for the cluster to elect a leader.
const RETRY_MS_MAX: u64 = 30_000;

/// The first words of the statements that only read, or that a request id makes idempotent.
const IDEMPOTENT: [&str; 14] = [
    "SELECT", "WITH", "SHOW", "DESCRIBE", "EXPLAIN", "USE", "INSERT", "UPDATE", "DELETE",
    "TRUNCATE", "CALL", "BEGIN", "COMMIT", "ROLLBACK",
];

/// Whether a request may be sent again after a server may have executed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    Safe,
    Unsafe,
}

impl Repeat {
    /// Classifies SQL that is sent with a request id.
    #[must_use]
    pub fn of_sql(sql: &str) -> Self {
        if split(sql).all(|statement| is_idempotent(statement.text)) {
            Self::Safe
        } else {
            Self::Unsafe
        }
    }
}

/// Returns whether SQL writes rows, and a request id makes it idempotent.
#[must_use]
pub fn is_idempotent_write(sql: &str) -> bool {
    const WRITES: [&str; 5] = ["INSERT", "UPDATE", "DELETE", "TRUNCATE", "CALL"];
    let is_write = |word: &str| WRITES.iter().any(|write| write.eq_ignore_ascii_case(word));
    pieces(sql).any(|(_, word)| is_write(word)) && Repeat::of_sql(sql) == Repeat::Safe
}

fn is_idempotent(statement: &str) -> bool {
    let mut rest = pieces(statement);
    let mut first = rest.next();
    if first.is_some_and(|(_, word)| word.eq_ignore_ascii_case("EXECUTE")) {
        // The statement of EXECUTE AS is in parentheses.
        rest.find(|piece| *piece == (Piece::Symbol, "("));
        first = rest.find(|(piece, _)| *piece == Piece::Word);
    }
    first.is_some_and(|(_, word)| {
        IDEMPOTENT
            .iter()
            .any(|known| known.eq_ignore_ascii_case(word))
    })
}

/// A failure of one attempt that another server may not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The request was not sent.
    Unreachable,
    /// The request was sent, but no response arrived.
    Interrupted,
    /// The server responded that it executed nothing.
    Rejected,
    /// The server, or a proxy, responded that it is unavailable. All or part of the request may have been executed.
    Incomplete,
}

impl Failure {
    /// Classifies a response. Returns `None` if the response is final.
    #[must_use]
    pub fn of_response(status: u16, body: &[u8]) -> Option<Self> {
        if !(502..=504).contains(&status) {
            return None;
        }
        let body = str::from_utf8(body).unwrap_or_default();
        let Some(code) = field(body, "error").and_then(|error| text_field(error, "code")) else {
            return Some(Self::Incomplete);
        };
        // The last outcome of a batch is that of the failed write.
        let completed =
            items(body, "results").len() + items(body, "outcomes").len().saturating_sub(1);
        Self::of_code(&code, completed)
    }

    fn of_code(code: &str, completed: usize) -> Option<Self> {
        let code = match code {
            "LEADER_NOT_AVAILABLE" => ErrorCode::LeaderNotAvailable,
            "NOT_LEADER" => ErrorCode::NotLeader,
            "SHUTTING_DOWN" => ErrorCode::ShuttingDown,
            "CLUSTER_UNAVAILABLE" => ErrorCode::ClusterUnavailable,
            _ => return None,
        };
        Self::of_statement(code, completed)
    }

    /// Classifies the error of a statement that follows `completed` successful ones.
    #[must_use]
    pub const fn of_statement(code: ErrorCode, completed: usize) -> Option<Self> {
        match (code, Outcome::of_code(code, completed)) {
            (
                ErrorCode::LeaderNotAvailable
                | ErrorCode::NotLeader
                | ErrorCode::ShuttingDown
                | ErrorCode::ClusterUnavailable,
                outcome,
            ) => Some(match outcome {
                Outcome::NotApplied => Self::Rejected,
                Outcome::Unknown | Outcome::Final => Self::Incomplete,
            }),
            _ => None,
        }
    }
}

/// The server that the next request tries first.
#[derive(Clone, Copy, Debug, Default)]
pub struct PreferredServer {
    pub index: usize,
    failed_at: Option<Millis>,
}

impl PreferredServer {
    /// Records the current attempt of `failover`. A server that reports an outage stays preferred until another server does
    /// better, because the outage may affect only one Raft group.
    pub fn record<T>(&mut self, failover: &Failover<T>, failure: Option<Failure>, now: Millis) {
        let index = failover.server();
        match failure {
            None if index != failover.first => (self.index, self.failed_at) = (index, Some(now)),
            Some(Failure::Rejected | Failure::Incomplete) if failover.repeat == Repeat::Safe => {}
            Some(_) if index == self.index => self.record_failure(index, failover.servers, now),
            _ => {}
        }
    }

    /// Moves on from the server with this index.
    pub const fn record_failure(&mut self, index: usize, servers: usize, now: Millis) {
        (self.index, self.failed_at) = ((index + 1) % servers, Some(now));
    }

    /// Follows the value of [`LEADER_HEADER`]. It must be one of the application's URLs, because requests carry credentials.
    pub fn follow_hint(&mut self, leader: &str, urls: &[String], now: Millis) {
        if self
            .failed_at
            .is_none_or(|at| now >= at.plus_ms(HINT_PAUSE_MS))
        {
            self.index = urls
                .iter()
                .position(|url| url == leader)
                .unwrap_or(self.index);
        }
    }
}

/// The attempts of one request. `T` is the result of an attempt.
#[derive(Debug)]
pub struct Failover<T> {
    servers: usize,
    first: usize,
    repeat: Repeat,
    started_at: Millis,
    attempts: usize,
    /// Whether a server has responded in the current round, which is one attempt per server.
    has_response: bool,
    /// The result of the last attempt that may have been executed. A later rejection must not hide it.
    undecided: Option<T>,
}

/// The step after a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<T> {
    Retry {
        pause_ms: u64,
    },
    /// Return this result to the application.
    GiveUp(T),
}

impl<T> Failover<T> {
    /// Starts at the server with the index `first`. `servers` must not be zero.
    #[must_use]
    pub const fn new(servers: usize, first: usize, repeat: Repeat, now: Millis) -> Self {
        Self {
            servers,
            first,
            repeat,
            started_at: now,
            attempts: 0,
            has_response: false,
            undecided: None,
        }
    }

    /// Returns the index of the server for the next attempt.
    #[must_use]
    pub const fn server(&self) -> usize {
        (self.first + self.attempts) % self.servers
    }

    /// Returns whether to abandon the next attempt if the server stops responding to health checks. The last server of
    /// a round in which no other has responded is never abandoned, because the client's own network may just be slow.
    #[must_use]
    pub const fn has_alternative(&self) -> bool {
        self.has_response || !(self.attempts + 1).is_multiple_of(self.servers)
    }

    /// Returns whether the server must respond to a health check first, because the request can only be sent once.
    #[must_use]
    pub fn needs_health_check(&self) -> bool {
        self.repeat == Repeat::Unsafe && self.has_alternative()
    }

    /// Returns the result of the last failed attempt that may have been executed.
    pub const fn undecided(&self) -> Option<&T> {
        self.undecided.as_ref()
    }

    /// Records a failed attempt and its result.
    pub fn fail(&mut self, failure: Failure, result: T, now: Millis) -> Next<T> {
        self.attempts += 1;
        self.has_response |= matches!(failure, Failure::Rejected | Failure::Incomplete);
        let is_undecided = matches!(failure, Failure::Interrupted | Failure::Incomplete);
        let mut is_over = self.servers == 1 || (is_undecided && self.repeat == Repeat::Unsafe);
        let mut pause_ms = 0;
        if self.attempts.is_multiple_of(self.servers) {
            let failing_ms = now.0.saturating_sub(self.started_at.0);
            is_over |= !self.has_response || failing_ms >= RETRY_MS_MAX;
            (self.has_response, pause_ms) = (false, outage_pause_ms(failing_ms));
        }
        match (is_over, is_undecided) {
            (true, true) => return Next::GiveUp(result),
            (true, false) => return Next::GiveUp(self.undecided.take().unwrap_or(result)),
            (false, true) => self.undecided = Some(result),
            (false, false) => {}
        }
        Next::Retry { pause_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::Failure::{Incomplete, Interrupted, Rejected, Unreachable};
    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    /// Fails one attempt per second with `failures` in a cycle. Returns the number of attempts and the reported failure.
    fn check(servers: usize, repeat: Repeat, failures: &[Failure]) -> (u64, Failure) {
        let mut failover = Failover::new(servers, 0, repeat, Millis(0));
        let mut attempts = (1..).zip(failures.iter().cycle());
        let given_up = attempts.find_map(|(number, failure)| {
            match failover.fail(*failure, *failure, Millis(number * 1_000)) {
                Next::Retry { .. } => None,
                Next::GiveUp(reported) => Some((number, reported)),
            }
        });
        given_up.unwrap()
    }

    #[test]
    fn a_hint_is_followed_only_to_a_known_url_and_not_after_a_failure() {
        let (urls, mut preferred) = (
            ["a", "b", "c"].map(str::to_owned),
            PreferredServer::default(),
        );
        preferred.follow_hint("b", &urls, Millis(0));
        preferred.follow_hint("other", &urls, Millis(0));
        assert_eq!(preferred.index, 1);
        preferred.record_failure(1, urls.len(), Millis(0));
        for (now, index) in [(HINT_PAUSE_MS - 1, 2), (HINT_PAUSE_MS, 1)] {
            preferred.follow_hint("b", &urls, Millis(now));
            assert_eq!(preferred.index, index);
        }
    }

    #[test]
    fn the_outage_of_one_group_does_not_move_other_requests() {
        let mut preferred = PreferredServer::default();
        let mut failover = Failover::new(3, 0, Repeat::Safe, Millis(0));
        for failure in [Rejected, Interrupted, Incomplete, Incomplete, Unreachable] {
            preferred.record(&failover, Some(failure), Millis(0));
            failover.fail(failure, (), Millis(0));
            assert_eq!(preferred.index, 0);
        }
        preferred.record(&failover, None, Millis(0));
        assert_eq!(preferred.index, 2);
        preferred.record(&failover, Some(Interrupted), Millis(0));
        assert_eq!(preferred.index, 0);
    }

    #[test]
    fn the_pause_between_rounds_grows_with_the_outage() {
        let mut failover = Failover::new(2, 0, Repeat::Safe, Millis(0));
        for (now, pause_ms) in [(0, 250), (4_000, 1_000), (20_000, 2_000)] {
            failover.fail(Rejected, (), Millis(now));
            assert_eq!(
                failover.fail(Rejected, (), Millis(now)),
                Next::Retry { pause_ms }
            );
        }
    }

    #[test]
    fn a_single_server_gets_one_attempt() {
        assert_eq!(check(1, Repeat::Safe, &[Rejected]), (1, Rejected));
    }

    #[test]
    fn retries_continue_only_while_a_server_responds() {
        assert_eq!(check(3, Repeat::Safe, &[Unreachable]), (3, Unreachable));
        let election = [Unreachable, Rejected, Rejected];
        assert_eq!(check(3, Repeat::Unsafe, &election), (30, Rejected));
    }

    #[test]
    fn an_unsafe_request_is_not_repeated_once_it_may_have_been_executed() {
        for failure in [Interrupted, Incomplete] {
            assert_eq!(check(3, Repeat::Unsafe, &[Rejected, failure]), (2, failure));
        }
    }

    #[test]
    fn a_rejection_does_not_hide_an_unknown_outcome() {
        let failures = [Interrupted, Rejected];
        assert_eq!(check(2, Repeat::Safe, &failures), (30, Interrupted));
    }

    #[test]
    fn only_idempotent_writes_are_resent() {
        for (sql, expected) in [
            ("BEGIN; delete FROM t; COMMIT", true),
            ("EXECUTE AS USER 'a' (CALL f())", true),
            ("SELECT 'insert'", false),
            ("DELETE FROM t; DROP TABLE t", false),
        ] {
            assert_eq!(is_idempotent_write(sql), expected, "{sql}");
        }
    }

    #[test]
    fn only_reads_and_row_writes_are_repeated() {
        for sql in [
            "/* first */ select 1",
            "BEGIN; INSERT INTO t VALUES ('; DROP'); COMMIT;",
            "EXECUTE AS USER 'a(' ( UPDATE t SET n = n + 1)",
        ] {
            assert_eq!(Repeat::of_sql(sql), Repeat::Safe, "{sql}");
        }
        assert_eq!(Repeat::of_sql("call f($1)"), Repeat::Safe);
        for sql in [
            "DO $$ BEGIN CALL f(); END $$",
            "DROP TABLE t",
            "SELECT 1; CREATE TABLE t (id INT)",
            "EXECUTE AS USER 'a' (CREATE API KEY k)",
        ] {
            assert_eq!(Repeat::of_sql(sql), Repeat::Unsafe, "{sql}");
        }
    }
}
