//! A watch channel that wakes its receivers in a fixed order. Tokio's uses a random order, which only an unstable API can seed.

use std::sync::Arc;

use futures::FutureExt as _;
use openraft::async_runtime::watch::{RecvError, SendError, Watch, WatchReceiver, WatchSender};
use tokio::sync::{Notify, watch};
use tokio::task::coop::unconstrained;

/// Tokio's channel, whose receivers wait on a separate [`Notify`].
pub struct OrderedWatch;

/// A sender or a receiver, with the channel's signal.
#[derive(Clone)]
pub struct Half<H, S>(H, S);

/// A sender's signal. Dropping it wakes the receivers, because the channel may have closed.
#[derive(Clone)]
pub struct Signal(Arc<Notify>);

impl Drop for Signal {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

type Sender<T> = Half<watch::Sender<T>, Signal>;
type Receiver<T> = Half<watch::Receiver<T>, Arc<Notify>>;

impl Watch for OrderedWatch {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = watch::Ref<'a, T>;

    fn channel<T: Send + Sync>(value: T) -> (Sender<T>, Receiver<T>) {
        let sender = Half(watch::Sender::new(value), Signal(Arc::default()));
        let receiver = sender.subscribe();
        (sender, receiver)
    }
}

impl<T: Send + Sync> WatchSender<OrderedWatch, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        let Self(sender, Signal(signal)) = self;
        signal.notify_waiters();
        sender.send(value).map_err(|error| SendError(error.0))
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        let Self(sender, Signal(signal)) = self;
        let is_modified = sender.send_if_modified(modify);
        if is_modified {
            signal.notify_waiters();
        }
        is_modified
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow()
    }

    fn subscribe(&self) -> Receiver<T> {
        let Self(sender, Signal(signal)) = self;
        Half(sender.subscribe(), Arc::clone(signal))
    }
}

impl<T: Send + Sync> WatchReceiver<OrderedWatch, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // A task that has used up its cooperative budget would see no change.
            let outcome = unconstrained(self.0.changed()).now_or_never();
            match outcome {
                Some(result) => return result.map_err(|_| RecvError(())),
                None => self.1.notified().await,
            }
        }
    }

    fn borrow_watched(&self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow()
    }

    fn borrow_and_update(&mut self) -> <OrderedWatch as Watch>::Ref<'_, T> {
        self.0.borrow_and_update()
    }
}
