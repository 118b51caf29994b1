//! Keeps a forked process away from its parent's runtime, whose threads do not survive the fork.

use std::ops::Deref;
use std::process;
use std::sync::{Mutex, PoisonError};

use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::runtime::Runtime;

/// Returns the runtime of this process. Callers hold the GIL, so no thread holds the lock during a fork.
pub(crate) fn runtime() -> PyResult<&'static Runtime> {
    static CURRENT: Mutex<Option<(u32, &Runtime)>> = Mutex::new(None);
    let mut current = CURRENT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((owner, runtime)) = *current
        && owner == process::id()
    {
        return Ok(runtime);
    }
    let runtime: &'static Runtime = Box::leak(Box::new(Runtime::new()?));
    *current = Some((process::id(), runtime));
    Ok(runtime)
}

/// A value that belongs to the runtime of one process. A forked process leaks the value, because dropping it could wait
/// for a lock that one of the parent's threads held.
#[derive(Clone)]
pub(crate) struct ProcessLocal<T> {
    owner: u32,
    /// Only `drop` removes the value.
    value: Option<T>,
}

impl<T> ProcessLocal<T> {
    pub(crate) fn new(value: T) -> Self {
        Self {
            owner: process::id(),
            value: Some(value),
        }
    }

    /// Fails in a forked process, where waiting for the value's tasks would hang.
    pub(crate) fn check_owner(&self) -> PyResult<()> {
        if self.owner != process::id() {
            return Err(PyRuntimeError::new_err(
                "the operation was started before this process was forked: start it after the fork",
            ));
        }
        Ok(())
    }
}

impl<T> Deref for ProcessLocal<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.value.as_ref().expect("only `drop` removes the value")
    }
}

impl<T> Drop for ProcessLocal<T> {
    fn drop(&mut self) {
        if self.owner != process::id() {
            std::mem::forget(self.value.take());
        }
    }
}
