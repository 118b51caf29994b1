//! Wakes an event loop through a socket when calls have finished.
//!
//! The runtime's threads must never call Python, because that crashes an interpreter that is exiting.

use std::io::{Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, PoisonError};

use futures::FutureExt as _;
use pyo3::prelude::*;

use crate::call::Call;
use crate::process::runtime;

/// A completion queue, whose file descriptor is readable while it has finished calls.
#[pyclass(frozen)]
pub(crate) struct Completions(Arc<Queue>);

struct Queue {
    /// The socket holds one byte if there are ids, and is empty otherwise. It therefore never blocks.
    ids: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        let ids = Mutex::default();
        Ok(Self(Arc::new(Queue {
            ids,
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> i32 {
        self.0.reader.as_raw_fd()
    }

    /// Runs a call in the background, and then queues `id`. The returned call has the outcome, or cancels the work.
    fn start(&self, call: &Bound<'_, Call>, id: u64) -> PyResult<Call> {
        let (work, outcome) = call.get().start()?.remote_handle();
        let queue = Arc::clone(&self.0);
        runtime()?.spawn(async move {
            work.await;
            queue.push(id);
        });
        Ok(Call::new(outcome))
    }

    /// Removes and returns the ids of the finished calls.
    fn drain(&self) -> PyResult<Vec<u64>> {
        let mut ids = self.0.ids.lock().unwrap_or_else(PoisonError::into_inner);
        if !ids.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut *ids))
    }
}

impl Queue {
    fn push(&self, id: u64) {
        let mut ids = self.ids.lock().unwrap_or_else(PoisonError::into_inner);
        if ids.is_empty() {
            (&self.writer)
                .write_all(&[0])
                .expect("the socket is empty, and both ends are open");
        }
        ids.push(id);
    }
}
