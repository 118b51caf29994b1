//! `system.stats`: catalog, storage and cache statistics, as name-value pairs.

use kalam_link_core::{DataType, Value};
use kalam_segment::StorageRegistry;

use super::context::SystemContext;
use super::{Rows, SYSTEM, SystemTable, text};
use crate::cluster::node_ids::own_id;
use crate::cluster::overview::cluster_id;
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "stats",
    columns: &[
        ("metric_name", DataType::Text),
        ("metric_value", DataType::Text),
    ],
    rows: Rows::All(rows),
};

fn rows(context: &SystemContext<'_>) -> Result<Vec<Vec<Value>>, Error> {
    let store = context.engine.store().statistics();
    let uptime_s = (context.now.0 - context.facts.started_at.0).max(0) / 1_000_000;
    let catalog = &context.catalog;
    let mail = context.facts.mail.lock().clone();
    let shipping = &context.facts.shipping;
    let metrics = [
        ("server_version", context.facts.version.clone()),
        ("server_uptime_seconds", uptime_s.to_string()),
        ("node_id", own_id(context.engine).to_string()),
        ("cluster_id", cluster_id(context.engine)?),
        ("total_namespaces", catalog.namespaces().count().to_string()),
        ("total_tables", catalog.tables().count().to_string()),
        ("total_views", catalog.views().count().to_string()),
        (
            "accepting_writes",
            context.engine.is_accepting_writes().to_string(),
        ),
        (
            "cross_group_transactions",
            context.engine.cross_group_writes().to_string(),
        ),
        ("mails_sent", mail.sent.to_string()),
        ("mails_discarded", mail.discarded.to_string()),
        ("mails_retrying", mail.retrying.to_string()),
        ("mail_last_error", mail.last_error),
        ("backup_lag_seconds", shipping.lag_seconds().to_string()),
        ("backup_gaps", shipping.describe_gaps()),
        ("backup_last_error", shipping.error().unwrap_or_default()),
        ("memtable_bytes", store.memtable_bytes.to_string()),
        ("block_cache_bytes", store.block_cache_bytes.to_string()),
        ("row_cache_bytes", store.row_cache.bytes.to_string()),
        ("row_cache_hits", store.row_cache.hits.to_string()),
        ("row_cache_misses", store.row_cache.misses.to_string()),
        (
            "row_cache_key_misses",
            store.row_cache.key_misses.to_string(),
        ),
        ("vector_cache_bytes", store.vector_cache_bytes.to_string()),
        ("table_reader_bytes", store.table_reader_bytes.to_string()),
        ("file_bytes", store.file_bytes.to_string()),
        ("live_file_bytes", store.live_file_bytes.to_string()),
        (
            "pending_compaction_bytes",
            store.pending_compaction_bytes.to_string(),
        ),
        ("hot_rows_estimate", store.rows.to_string()),
        ("keys_estimate", store.keys.to_string()),
        ("tombstones_estimate", store.tombstones.to_string()),
        ("stream_rows_estimate", store.stream_rows.to_string()),
        ("snapshots", store.snapshots.to_string()),
        (
            "segment_cache_bytes",
            context
                .engine
                .store()
                .files()
                .map_or(0, StorageRegistry::cached_bytes)
                .to_string(),
        ),
    ];
    Ok(metrics
        .into_iter()
        .chain(
            context
                .cache_metrics
                .iter()
                .map(|(name, count)| (*name, count.to_string())),
        )
        .map(|(name, value)| vec![text(name), text(value)])
        .collect())
}
