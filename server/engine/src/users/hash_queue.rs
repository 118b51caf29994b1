//! A fair queue for password hashing. Hashes are slow by design, so only a few run concurrently. Clients are served
//! round-robin, so a client that sends many passwords delays only itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::client_network::Network;
use crate::error::Error;

/// The number of concurrent hashes. Each takes 19 MB and one CPU core.
const HASHES_AT_A_TIME: usize = 2;

/// The maximum number of queued hashes.
const HASHES_WAITING_MAX: usize = 256;

/// A semaphore for password hashing that is fair between clients.
pub(super) struct Turns(Mutex<Queue>);

struct Queue {
    free: usize,
    /// The waiters, ordered by round and then by arrival. Each client is served once per round.
    waiting: BTreeMap<(u64, u64), Waiting>,
    /// The round in which a client with nothing queued is placed.
    round: u64,
    arrivals: u64,
}

/// A request that waits for a hashing slot.
struct Waiting {
    /// The client that signs in, or `None` for requests that set a password.
    client: Option<Network>,
    turn: oneshot::Sender<Turn>,
}

/// A slot for computing one hash. Dropping it passes the slot to the next waiter.
pub(super) struct Turn(Arc<Turns>);

impl Drop for Turn {
    fn drop(&mut self) {
        self.0.0.lock().free += 1;
        self.0.give();
    }
}

impl Turns {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Queue {
            free: HASHES_AT_A_TIME,
            waiting: BTreeMap::new(),
            round: 0,
            arrivals: 0,
        })))
    }

    /// Waits for a slot. Fails if the queue is full and `client` has the most requests in it.
    pub(super) async fn take(self: &Arc<Self>, client: Option<Network>) -> Result<Turn, Error> {
        let turn = self.ask(client).await;
        turn.map_err(|_| Error::TooManyLogins { retry_after_s: 1 })
    }

    fn ask(self: &Arc<Self>, client: Option<Network>) -> oneshot::Receiver<Turn> {
        let (turn, answer) = oneshot::channel();
        self.0.lock().join(Waiting { client, turn });
        self.give();
        answer
    }

    /// Hands the free slots to waiters.
    fn give(self: &Arc<Self>) {
        while let Some(turn) = self.next() {
            // If the waiter has gone away, the slot is dropped, which frees it again.
            let _ = turn.send(Turn(Arc::clone(self)));
        }
    }

    /// Reserves a free slot for the next waiter. The lock is released before that waiter is notified.
    fn next(&self) -> Option<oneshot::Sender<Turn>> {
        self.0.lock().next()
    }
}

impl Queue {
    fn join(&mut self, new: Waiting) {
        self.waiting.retain(|_, waiting| !waiting.turn.is_closed());
        let mut newest_first = self.waiting.iter().rev();
        let own = newest_first.find(|(_, waiting)| waiting.client == new.client);
        let round = own.map_or(self.round, |((round, _), _)| round + 1);
        self.arrivals += 1;
        self.waiting.insert((round, self.arrivals), new);
        if self.waiting.len() > HASHES_WAITING_MAX {
            // Evicts a request of the client that has the most. Closing its channel notifies it.
            self.waiting.pop_last();
        }
    }

    fn next(&mut self) -> Option<oneshot::Sender<Turn>> {
        while self.free > 0 {
            let ((round, _), next) = self.waiting.pop_first()?;
            if !next.turn.is_closed() {
                self.free -= 1;
                // New clients are placed behind those that already wait for the next round.
                self.round = round + 1;
                return Some(next.turn);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;

    fn client(number: u8) -> Option<Network> {
        Some(Network::from(IpAddr::from([203, 0, 113, number])))
    }

    /// Returns a queue whose slots are all held by the first client.
    fn taken() -> (Arc<Turns>, Vec<Turn>) {
        let turns = Turns::new();
        let taken = (0..HASHES_AT_A_TIME)
            .map(|_| turns.ask(client(1)).try_recv().unwrap())
            .collect();
        (turns, taken)
    }

    fn is_refused(answer: &mut oneshot::Receiver<Turn>) -> bool {
        matches!(answer.try_recv(), Err(TryRecvError::Closed))
    }

    #[test]
    fn a_client_that_sends_many_passwords_keeps_nobody_out() {
        let (turns, mut taken) = taken();
        let mut many: Vec<_> = (0..HASHES_WAITING_MAX)
            .map(|_| turns.ask(client(1)))
            .collect();
        assert!(
            !many.iter_mut().any(is_refused),
            "a single client may fill the queue"
        );
        assert!(is_refused(&mut turns.ask(client(1))));

        let mut other = turns.ask(client(2));
        assert!(
            is_refused(many.last_mut().unwrap()),
            "its newest request is evicted"
        );
        assert!(!many[..HASHES_WAITING_MAX - 1].iter_mut().any(is_refused));
        taken.pop();
        let first = many[0].try_recv().unwrap();
        assert!(other.try_recv().is_err());
        drop(first);
        assert!(other.try_recv().is_ok(), "after one of the many");
    }

    #[test]
    fn newcomers_do_not_keep_a_client_from_its_next_turn() {
        let (turns, mut taken) = taken();
        let mut waiting = [2, 3, 2].map(|number| turns.ask(client(number)));
        let mut newcomers = Vec::new();
        for (waiting, number) in waiting.iter_mut().zip(4..) {
            drop(taken.pop());
            taken.push(waiting.try_recv().unwrap());
            newcomers.push(turns.ask(client(number)));
        }
        drop(taken.pop());
        assert!(newcomers[0].try_recv().is_ok());
    }

    #[test]
    fn whoever_does_not_wait_any_more_has_no_turn() {
        let (turns, mut taken) = taken();
        let gone = turns.ask(client(2));
        let mut patient = turns.ask(client(3));
        drop(gone);
        taken.pop();
        assert!(patient.try_recv().is_ok());
        assert_eq!(turns.0.lock().free, 1);
    }
}
