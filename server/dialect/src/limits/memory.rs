//! Memory that DataFusion does not count, in the pool that all queries share.
//!
//! Its operators count what they gather, but not what functions make on the way: a thousand long texts beside each other
//! in one batch would end the process and not just the query. Here the buffers themselves hold their reservation, for as
//! long as anything refers to them.

use std::cell::RefCell;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayData, make_array};
use arrow::buffer::Buffer;
use bytes::Bytes;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::logical_expr::ColumnarValue;

/// What one value for all rows may take, repeated for each of them, without being counted.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// An empty reservation in the pool of the thread's queries; `None` on threads that run none.
    static MEMORY: RefCell<Option<MemoryReservation>> = const { RefCell::new(None) };
    /// The constants of the statement that the thread plans.
    static CONSTANTS: RefCell<Option<Constants>> = const { RefCell::new(None) };
}

struct Constants {
    memory: MemoryReservation,
    /// The planner leaves an expression that fails to run time: the plan must fail instead.
    refused: bool,
}

/// A part of the pool that belongs to nothing of DataFusion.
pub fn reservation(pool: &Arc<dyn MemoryPool>) -> MemoryReservation {
    MemoryConsumer::new("values").register(pool)
}

/// Has the calling thread count into `pool` from here on.
pub fn count_into(pool: &Arc<dyn MemoryPool>) {
    MEMORY.set(Some(reservation(pool)));
}

/// Counts into `memory` the constants of a statement while it is planned, and rows of the server's own tables. Gives it back
/// if they fit.
pub fn with_constants<T>(
    memory: MemoryReservation,
    plan: impl FnOnce() -> T,
) -> (T, Result<MemoryReservation>) {
    CONSTANTS.set(Some(Constants {
        memory,
        refused: false,
    }));
    let planned = plan();
    let constants = match CONSTANTS.take() {
        Some(Constants {
            memory,
            refused: false,
        }) => Ok(memory),
        _ => Err(DataFusionError::ResourcesExhausted(
            "constants of the plan".to_owned(),
        )),
    };
    (planned, constants)
}

/// Whether the thread plans a statement.
pub(crate) fn is_planning() -> bool {
    CONSTANTS.with_borrow(Option::is_some)
}

/// Counts a constant of the statement that the thread plans; `None` if it plans none.
pub fn add_constant(bytes: usize) -> Option<Result<()>> {
    CONSTANTS.with_borrow_mut(|constants| {
        let constants = constants.as_mut()?;
        let counted = constants.memory.try_grow(bytes);
        constants.refused |= counted.is_err();
        Some(counted)
    })
}

/// What a function gave for `rows` rows, counted until it is dropped.
pub(crate) fn counted(value: ColumnarValue, rows: usize) -> Result<ColumnarValue> {
    let bytes = match &value {
        ColumnarValue::Array(array) => array.get_buffer_memory_size(),
        ColumnarValue::Scalar(value) => value.size(),
    };
    if let Some(counted) = add_constant(bytes) {
        return counted.map(|()| value);
    }
    let Some(memory) = nothing_reserved() else {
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

/// An empty reservation in the pool of the thread's queries, if it runs any.
pub(crate) fn nothing_reserved() -> Option<MemoryReservation> {
    MEMORY.with_borrow(|memory| memory.as_ref().map(MemoryReservation::new_empty))
}

/// A buffer that gives back its memory when nothing refers to it any more.
struct Owned {
    buffer: Buffer,
    _memory: Arc<MemoryReservation>,
}

impl AsRef<[u8]> for Owned {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

fn with_owner(data: &ArrayData, memory: &Arc<MemoryReservation>) -> Result<ArrayData> {
    let owned = |buffer: &Buffer| {
        Buffer::from(Bytes::from_owner(Owned {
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
