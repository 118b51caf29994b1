//! Presents a query's memory account and spill files to DataFusion.

use kalam_query_runtime::resources::memory_shares::QueryMemory;
use kalam_query_runtime::resources::spill_directory::{QuerySpill, TemporaryFile};

use std::fmt;
use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryLimit, MemoryPool, MemoryReservation};
use datafusion::execution::{SpillFile, SpillWriter, TempFileFactory};
use futures::stream::{self, BoxStream};

/// The wrapper for which DataFusion's traits are implemented.
#[derive(Debug)]
pub(crate) struct Adapter<T>(pub T);

pub(crate) fn memory_pool(account: &Arc<QueryMemory>) -> Arc<dyn MemoryPool> {
    Arc::new(Adapter(Arc::clone(account)))
}

impl MemoryPool for Adapter<Arc<QueryMemory>> {
    fn name(&self) -> &str {
        "query"
    }

    fn grow(&self, _: &MemoryReservation, bytes: usize) {
        self.0.grow(bytes);
    }

    fn shrink(&self, _: &MemoryReservation, bytes: usize) {
        self.0.shrink(bytes);
    }

    fn try_grow(&self, held: &MemoryReservation, bytes: usize) -> Result<()> {
        let must_spill = held.consumer().can_spill() && self.0.must_spill(held.size(), bytes);
        if must_spill || self.0.try_grow(bytes).is_err() {
            return Err(DataFusionError::ResourcesExhausted(
                "query memory".to_owned(),
            ));
        }
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.0.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.0.bytes_max())
    }
}

impl fmt::Display for Adapter<Arc<QueryMemory>> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl TempFileFactory for Adapter<QuerySpill> {
    fn create_temp_file(&self, _description: &str) -> Result<Arc<dyn SpillFile>> {
        Ok(Arc::new(Adapter(Arc::new(self.0.new_file()))))
    }
}

impl SpillFile for Adapter<Arc<TemporaryFile>> {
    fn size(&self) -> Option<u64> {
        Some(self.0.bytes())
    }

    fn read_stream(&self) -> Result<BoxStream<'static, Result<Bytes>>> {
        let chunks = self.0.chunks()?.map(|chunk| Ok(chunk?.into()));
        Ok(Box::pin(stream::iter(chunks)))
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        Ok(Box::new(Adapter(self.0.writer()?)))
    }
}

impl<W: Write> Write for Adapter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<W: Write + Send + Sync> SpillWriter for Adapter<W> {
    fn finish(&mut self) -> Result<()> {
        Ok(self.flush()?)
    }
}
