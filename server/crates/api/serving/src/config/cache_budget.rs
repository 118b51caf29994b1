//! Divides `storage.cache_bytes` among the caches, so that one setting sizes all of them.

use super::{Config, ConfigError, Origin};

impl Config {
    /// Subtracts the sizes that are set from the budget, and divides the rest in proportion to the other caches' defaults.
    pub(super) fn divide_cache_budget(&mut self) -> Result<(), ConfigError> {
        let Some(budget) = self.storage.cache_bytes else {
            return Ok(());
        };
        let (storage, origins) = (&mut self.storage, &mut self.origins);
        let mut result_bytes = self.limits.result_cache_bytes as usize;
        let caches = [
            ("storage.block_cache_bytes", &mut storage.block_cache_bytes),
            ("storage.row_cache_bytes", &mut storage.row_cache_bytes),
            (
                "storage.vector_cache_bytes",
                &mut storage.vector_cache_bytes,
            ),
            (
                "storage.segment_cache_bytes",
                &mut storage.segment_cache_bytes,
            ),
            ("limits.result_cache_bytes", &mut result_bytes),
        ];
        let (set, unset): (Vec<_>, Vec<_>) = caches
            .into_iter()
            .partition(|(path, _)| origins.contains_key(path));
        let total = |caches: &[(&str, &mut usize)]| -> u128 {
            caches.iter().map(|(_, bytes)| **bytes as u128).sum()
        };
        let (set_bytes, default_bytes) = (total(&set), total(&unset));
        let rest = u128::from(budget).checked_sub(set_bytes);
        let rest = rest.ok_or_else(|| ConfigError::Value {
            name: "storage.cache_bytes".to_owned(),
            reason: format!("it is less than the {set_bytes} bytes that are set for single caches"),
        })?;
        for (path, bytes) in unset {
            *bytes = (rest * *bytes as u128 / default_bytes) as usize;
            origins.insert(path, Origin::CacheBudget);
        }
        self.limits.result_cache_bytes = result_bytes as u64;
        Ok(())
    }
}
