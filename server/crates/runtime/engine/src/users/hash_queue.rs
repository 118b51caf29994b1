//! A fair queue for password hashing. Hashes are slow by design, so only a few run concurrently. Clients are served
//! round-robin, so a client that sends many passwords delays only itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use kalam_state::Error;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::client_network::ClientNetwork;

/// The maximum number of queued hashes.
const HASHES_WAITING_MAX: usize = 256;

/// A semaphore for password hashing that is fair between clients.
pub(super) struct HashQueue(Mutex<Queue>);

/// The free slots and the waiters of a [`HashQueue`].
struct Queue {
    free: usize,
    /// The waiters, ordered by round and then by arrival. Each client is served once per round.
    waiting: BTreeMap<(u64, u64), Waiter>,
    /// The round in which a client with nothing queued is placed.
    round: u64,
    arrivals: u64,
}

/// A request that waits for a hashing slot.
struct Waiter {
    /// The client that signs in, or `None` for requests that set a password.
    client: Option<ClientNetwork>,
    sender: oneshot::Sender<HashSlot>,
}

/// A slot for computing one hash. Dropping it passes the slot to the next waiter.
pub(super) struct HashSlot(Arc<HashQueue>);

impl Drop for HashSlot {
    fn drop(&mut self) {
        self.0.0.lock().free += 1;
        self.0.grant_free_slots();
    }
}

impl HashQueue {
    pub(super) fn new(slots: usize) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Queue {
            free: slots,
            waiting: BTreeMap::new(),
            round: 0,
            arrivals: 0,
        })))
    }

    /// Waits for a slot. Fails if the queue is full and `client` has the most requests in it.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        client: Option<ClientNetwork>,
    ) -> Result<HashSlot, Error> {
        let slot = self.enqueue(client).await;
        slot.map_err(|_| Error::TooManyLogins { retry_after_s: 1 })
    }

    fn enqueue(self: &Arc<Self>, client: Option<ClientNetwork>) -> oneshot::Receiver<HashSlot> {
        let (slot, receiver) = oneshot::channel();
        self.0.lock().join(Waiter {
            client,
            sender: slot,
        });
        self.grant_free_slots();
        receiver
    }

    /// Hands the free slots to waiters.
    fn grant_free_slots(self: &Arc<Self>) {
        while let Some(slot) = self.next() {
            // If the waiter has gone away, the slot is dropped, which frees it again.
            let _ = slot.send(HashSlot(Arc::clone(self)));
        }
    }

    /// Reserves a free slot for the next waiter. The lock is released before that waiter is notified.
    fn next(&self) -> Option<oneshot::Sender<HashSlot>> {
        self.0.lock().next()
    }
}

impl Queue {
    fn join(&mut self, new: Waiter) {
        self.waiting
            .retain(|_, waiting| !waiting.sender.is_closed());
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

    fn next(&mut self) -> Option<oneshot::Sender<HashSlot>> {
        while self.free > 0 {
            let ((round, _), next) = self.waiting.pop_first()?;
            if !next.sender.is_closed() {
                self.free -= 1;
                // New clients are placed behind those that already wait for the next round.
                self.round = round + 1;
                return Some(next.sender);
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

    fn client(number: u8) -> Option<ClientNetwork> {
        Some(ClientNetwork::from(IpAddr::from([203, 0, 113, number])))
    }

    /// Returns a queue whose slots are all held by the first client.
    fn busy_queue() -> (Arc<HashQueue>, Vec<HashSlot>) {
        let queue = HashQueue::new(2);
        let taken = (0..2)
            .map(|_| queue.enqueue(client(1)).try_recv().unwrap())
            .collect();
        (queue, taken)
    }

    fn is_rejected(receiver: &mut oneshot::Receiver<HashSlot>) -> bool {
        matches!(receiver.try_recv(), Err(TryRecvError::Closed))
    }

    #[test]
    fn a_client_that_sends_many_passwords_does_not_starve_others() {
        let (queue, mut taken) = busy_queue();
        let mut many: Vec<_> = (0..HASHES_WAITING_MAX)
            .map(|_| queue.enqueue(client(1)))
            .collect();
        assert!(
            !many.iter_mut().any(is_rejected),
            "a single client may fill the queue"
        );
        assert!(is_rejected(&mut queue.enqueue(client(1))));

        let mut other = queue.enqueue(client(2));
        assert!(
            is_rejected(many.last_mut().unwrap()),
            "its newest request is evicted"
        );
        assert!(!many[..HASHES_WAITING_MAX - 1].iter_mut().any(is_rejected));
        taken.pop();
        let first = many[0].try_recv().unwrap();
        assert!(other.try_recv().is_err());
        drop(first);
        assert!(other.try_recv().is_ok(), "after one of the many");
    }

    #[test]
    fn new_clients_do_not_starve_a_waiting_client() {
        let (queue, mut taken) = busy_queue();
        let mut waiting = [2, 3, 2].map(|number| queue.enqueue(client(number)));
        let mut newcomers = Vec::new();
        for (waiting, number) in waiting.iter_mut().zip(4..) {
            drop(taken.pop());
            taken.push(waiting.try_recv().unwrap());
            newcomers.push(queue.enqueue(client(number)));
        }
        drop(taken.pop());
        assert!(newcomers[0].try_recv().is_ok());
    }

    #[test]
    fn a_cancelled_request_gets_no_slot() {
        let (queue, mut taken) = busy_queue();
        let gone = queue.enqueue(client(2));
        let mut patient = queue.enqueue(client(3));
        drop(gone);
        taken.pop();
        assert!(patient.try_recv().is_ok());
        assert_eq!(queue.0.lock().free, 1);
    }
}
