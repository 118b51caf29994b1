//! A latency histogram that the tasks of X2 fill, and that each sample empties.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::Failure;

pub(super) struct Latencies(Mutex<Histogram<u64>>);

impl Latencies {
    pub fn new() -> Result<Self, Failure> {
        Ok(Self(Mutex::new(Histogram::new(3)?)))
    }

    pub fn record(&self, latency: Duration) -> Result<(), Failure> {
        let mut histogram = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Ok(histogram.record(u64::try_from(latency.as_micros())?)?)
    }

    /// Returns the latencies since the last call, in µs.
    pub fn take(&self) -> Histogram<u64> {
        let mut histogram = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let empty = Histogram::new_from(&histogram);
        std::mem::replace(&mut histogram, empty)
    }
}
