//! An operation of the Rust client, in a form that both threads and asyncio can wait for.

use std::error::Error as _;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use kalam_link::Error;
use kalam_link::core::retry::{TEMPORARY_CODES, TEMPORARY_STATUSES};
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;

use crate::agent_run::AgentRun;
use crate::feed::Job;
use crate::process::runtime;

/// How often a waiting thread runs Python's signal handlers, such as that of Ctrl-C.
const SIGNAL_INTERVAL: Duration = Duration::from_millis(100);

pyo3::import_exception!(kalam_link.errors, KalamError);

/// The value of a call.
#[derive(IntoPyObject)]
pub(crate) enum Output {
    Text(String),
    Bytes(Vec<u8>),
    Job(Job),
    AgentRun(AgentRun),
}

pub(crate) type Outcome = Result<Option<Output>, Error>;

/// An operation that starts when it is waited for, and is cancelled when the wait is interrupted.
#[pyclass(frozen)]
pub(crate) struct Call(Mutex<Option<BoxFuture<'static, Outcome>>>);

impl Call {
    pub(crate) fn new(work: impl Future<Output = Outcome> + Send + 'static) -> Self {
        Self(Mutex::new(Some(work.boxed())))
    }

    pub(crate) fn start(&self) -> PyResult<BoxFuture<'static, Outcome>> {
        take(&self.0).ok_or_else(|| PyRuntimeError::new_err("the call has already run"))
    }
}

#[pymethods]
impl Call {
    fn wait(&self, py: Python<'_>) -> PyResult<Option<Output>> {
        let (runtime, mut work) = (runtime()?, self.start()?);
        let _context = runtime.enter();
        loop {
            let step = || runtime.block_on(tokio::time::timeout(SIGNAL_INTERVAL, &mut work));
            match py.detach(step) {
                Ok(outcome) => return outcome.map_err(exception),
                Err(_) => py.check_signals()?,
            }
        }
    }

    fn cancel(&self) {
        drop(take(&self.0));
    }
}

pub(crate) fn take<T>(slot: &Mutex<Option<T>>) -> Option<T> {
    slot.lock().unwrap_or_else(PoisonError::into_inner).take()
}

/// Converts an error to a `KalamError`, with the same codes as in JavaScript.
pub(crate) fn exception(error: Error) -> PyErr {
    let (code, is_retryable) = match &error {
        Error::Server { error, .. } => (error.code.as_str(), TEMPORARY_CODES.contains(&error.code)),
        Error::SignIn { status: 401, .. } => ("INVALID_CREDENTIALS", false),
        Error::Provider(_) | Error::NoCredentials => ("MISSING_AUTHORIZATION", false),
        Error::TokenEnded => ("TOKEN_EXPIRED", false),
        Error::Address { .. } | Error::Certificates { .. } | Error::TopicName(_) => {
            ("INVALID_INPUT", false)
        }
        Error::Unreachable { .. } | Error::Timeout { .. } | Error::BrokenOff { .. } => {
            ("UNREACHABLE", true)
        }
        Error::Disconnected(_) | Error::Query(_) | Error::TransactionLost => ("DISCONNECTED", true),
        Error::Session(_) | Error::Closed => ("DISCONNECTED", false),
        Error::CommitUnknown => ("COMMIT_UNKNOWN", false),
        Error::SignIn { status, .. } | Error::UnexpectedAnswer { status, .. } => (
            error.code().unwrap_or("PROTOCOL"),
            TEMPORARY_STATUSES
                .iter()
                .any(|range| range.contains(status)),
        ),
        other => (other.code().unwrap_or("PROTOCOL"), false),
    };
    let (details, request_id) = match &error {
        Error::Server { error, .. } => (error.details.clone(), error.fields.request_id.clone()),
        _ => (None, None),
    };
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let message = match causes.last() {
        Some(cause) if code == "UNREACHABLE" => format!("{error}: {cause}"),
        _ => error.to_string(),
    };
    let hint = error.hint().map(str::to_owned);
    KalamError::new_err((
        code.to_uppercase(),
        message,
        hint,
        details,
        is_retryable,
        error.outcome().as_str(),
        request_id,
    ))
}
