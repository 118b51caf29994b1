//! Accounts for memory that DataFusion does not track, in the memory pool of the current query.
//!
//! DataFusion's operators reserve memory for the rows that they buffer, but not for the intermediate results of
//! functions. A thousand columns of long strings in one batch could therefore abort the whole process. This module
//! attaches a reservation to the Arrow buffers of a result, so the memory stays reserved for as long as anything refers
//! to them.

use std::any::Any;
use std::cell::RefCell;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayData, make_array};
use arrow::buffer::Buffer;
use bytes::Bytes;
use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{
    MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use datafusion::logical_expr::ColumnarValue;
use futures::future::{BoxFuture, poll_fn};

use super::VALUES_BYTES_MAX;

/// The size up to which a scalar result is not accounted for, measured after repeating it for every row of a batch.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// The pool in which this thread reserves memory, or `None` on threads that do not run queries.
    static POOL: RefCell<Option<Arc<dyn MemoryPool>>> = const { RefCell::new(None) };
    /// The constants of the statement that this thread is planning.
    static CONSTANTS: RefCell<Option<Constants>> = const { RefCell::new(None) };
}

/// The memory reserved for constants while one statement is planned.
struct Constants {
    memory: MemoryReservation,
    /// Whether a reservation has failed. The optimizer defers a failing constant expression to run time, but in this
    /// case planning must fail.
    exhausted: bool,
}

/// Returns an empty reservation in `pool` that does not belong to any DataFusion operator.
pub fn reservation(pool: &Arc<dyn MemoryPool>) -> MemoryReservation {
    MemoryConsumer::new("values").register(pool)
}

/// Makes the calling thread reserve memory in `pool` while it is not working for a query.
pub fn set_thread_pool(pool: &Arc<dyn MemoryPool>) {
    // The hook is global, so only the first call in a process installs it.
    let _ = set_join_set_tracer(&InheritPool);
    POOL.set(Some(Arc::clone(pool)));
}

/// Makes the calling thread reserve memory in a query's pool, until the guard is dropped.
pub(crate) fn enter(pool: &Arc<dyn MemoryPool>) -> PoolGuard {
    PoolGuard(POOL.replace(Some(Arc::clone(pool))))
}

/// A guard that restores the thread's previous pool.
pub(crate) struct PoolGuard(Option<Arc<dyn MemoryPool>>);

impl Drop for PoolGuard {
    fn drop(&mut self) {
        POOL.set(self.0.take());
    }
}

/// A hook that gives each task that DataFusion spawns the pool of its parent. Sort keys and partitioning keys are
/// evaluated in such tasks, outside any operator.
struct InheritPool;

/// The type-erased output of a task.
type TaskOutput = Box<dyn Any + Send>;

impl JoinSetTracer for InheritPool {
    fn trace_future(
        &self,
        mut task: BoxFuture<'static, TaskOutput>,
    ) -> BoxFuture<'static, TaskOutput> {
        let Some(pool) = POOL.with_borrow(Clone::clone) else {
            return task;
        };
        Box::pin(poll_fn(move |context| {
            let _pool = enter(&pool);
            task.as_mut().poll(context)
        }))
    }

    fn trace_block(
        &self,
        work: Box<dyn FnOnce() -> TaskOutput + Send>,
    ) -> Box<dyn FnOnce() -> TaskOutput + Send> {
        work
    }
}

/// Runs `plan` and charges `memory` for the constants and system table rows that it creates. Returns the reservation,
/// or an error if they did not fit.
pub fn with_constants<T>(
    memory: MemoryReservation,
    plan: impl FnOnce() -> T,
) -> (T, Result<MemoryReservation>) {
    CONSTANTS.set(Some(Constants {
        memory,
        exhausted: false,
    }));
    let planned = plan();
    let constants = match CONSTANTS.take() {
        Some(Constants {
            memory,
            exhausted: false,
        }) => Ok(memory),
        _ => Err(DataFusionError::ResourcesExhausted(
            "constants of the plan".to_owned(),
        )),
    };
    (planned, constants)
}

/// Returns whether this thread is planning a statement.
pub(crate) fn is_planning() -> bool {
    CONSTANTS.with_borrow(Option::is_some)
}

/// Reserves memory for a constant of the statement that this thread is planning. Returns `None` if it is not planning
/// one.
pub fn add_constant(bytes: usize) -> Option<Result<()>> {
    CONSTANTS.with_borrow_mut(|constants| {
        let constants = constants.as_mut()?;
        let counted = constants.memory.try_grow(bytes);
        constants.exhausted |= counted.is_err();
        Some(counted)
    })
}

/// Reserves memory for a function's result for `rows` rows, until the result is dropped.
pub(crate) fn track_result(value: ColumnarValue, rows: usize) -> Result<ColumnarValue> {
    let bytes = match &value {
        ColumnarValue::Array(array) => array.get_buffer_memory_size(),
        ColumnarValue::Scalar(value) => value.size(),
    };
    if let Some(counted) = add_constant(bytes) {
        return counted.map(|()| value);
    }
    let Some(memory) = empty_reservation() else {
        return Ok(value);
    };
    let array = match value {
        ColumnarValue::Array(array) => {
            memory.try_grow(bytes)?;
            array
        }
        ColumnarValue::Scalar(value) if bytes.saturating_mul(rows) > UNCOUNTED_BYTES_MAX => {
            memory.try_grow(bytes.saturating_mul(rows))?;
            value.to_array_of_size(rows)?
        }
        scalar => return Ok(scalar),
    };
    let data = with_owner(&array.to_data(), &Arc::new(memory))?;
    Ok(ColumnarValue::Array(make_array(data)))
}

/// Returns an empty reservation in the query memory pool, or `None` if this thread does not run queries.
pub(crate) fn empty_reservation() -> Option<MemoryReservation> {
    POOL.with_borrow(|pool| pool.as_ref().map(reservation))
}

/// Returns the size that batches should stay below. Batches between operators have no reservation, so they shrink with the
/// query memory.
pub(crate) fn batch_bytes_max() -> usize {
    match POOL.with_borrow(|pool| pool.as_ref().map(|pool| pool.memory_limit())) {
        Some(MemoryLimit::Finite(bytes)) => (bytes / 4).clamp(1, VALUES_BYTES_MAX),
        _ => VALUES_BYTES_MAX,
    }
}

/// A reservation for a result that is still being built. Drop it before [`track_result`] reserves the finished result.
#[derive(Default)]
pub(crate) struct Scratch(Option<MemoryReservation>);

impl Scratch {
    /// Makes room for a total of `bytes`. Call it before the allocation. It counts whole steps, so most calls take no lock.
    pub fn reserve(&mut self, bytes: usize) -> Result<()> {
        const STEP_BYTES: usize = 256 << 10;
        let held = self.0.as_ref().map_or(0, MemoryReservation::size);
        if bytes < held + STEP_BYTES {
            return Ok(());
        }
        self.0 = self.0.take().or_else(empty_reservation);
        (self.0.as_ref()).map_or(Ok(()), |memory| memory.try_grow(bytes - held))
    }
}

/// A buffer that releases its reservation when the last reference to it is dropped.
struct TrackedBuffer {
    buffer: Buffer,
    _memory: Arc<MemoryReservation>,
}

impl AsRef<[u8]> for TrackedBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

/// Attaches `memory` to every buffer of `data`, without copying the buffers.
fn with_owner(data: &ArrayData, memory: &Arc<MemoryReservation>) -> Result<ArrayData> {
    let owned = |buffer: &Buffer| {
        Buffer::from(Bytes::from_owner(TrackedBuffer {
            buffer: buffer.clone(),
            _memory: Arc::clone(memory),
        }))
    };
    let children = data.child_data().iter();
    let children = children.map(|child| with_owner(child, memory));
    Ok(data
        .clone()
        .into_builder()
        .buffers(data.buffers().iter().map(owned).collect())
        .child_data(children.collect::<Result<_>>()?)
        .build()?)
}
