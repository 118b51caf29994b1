//! Lets a prepared statement find its parsed form without a lookup in the statement cache.

use std::any::Any;
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

/// A reference to the script that a prepared statement has run last. It is weak, so that the statement cache alone
/// decides how much memory scripts take. Its type is erased, because scripts belong to a higher layer.
#[derive(Debug, Default)]
pub struct ScriptHandle(RwLock<Option<Weak<dyn Any + Send + Sync>>>);

impl ScriptHandle {
    #[inline]
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.0.read().as_ref()?.upgrade()?.downcast().ok()
    }

    pub fn set<T: Any + Send + Sync>(&self, script: &Arc<T>) {
        let script: Weak<T> = Arc::downgrade(script);
        *self.0.write() = Some(script);
    }
}
