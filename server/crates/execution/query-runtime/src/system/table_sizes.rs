//! `system.table_sizes`: the sizes of the hot tier, the cold tier and the uploaded files of each USER and SHARED table,
//! summed over all slices. Hot rows are counted by scanning them.

use std::sync::Arc;

use kalam_link_core::{DataType, Value};
use kalam_model::{SeqRange, TableDef, TableKind};
use kalam_store::cold_tier::{self, ColdSummary};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::uploads::{self, Selection};
use kalam_store::{Slice, Snapshot};

use super::context::SystemContext;
use super::paged_table::OpenPages;
use super::{Rows, SYSTEM, SystemTable, text, unsigned};
use crate::error::Error;

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "table_sizes",
    columns: &[
        ("namespace_id", DataType::Text),
        ("table_name", DataType::Text),
        ("table_type", DataType::Text),
        ("storage_id", DataType::Text),
        ("hot_rows", DataType::BigInt),
        ("hot_bytes", DataType::BigInt),
        ("cold_rows", DataType::BigInt),
        ("cold_bytes", DataType::BigInt),
        ("segments", DataType::BigInt),
        ("files", DataType::BigInt),
        ("file_bytes", DataType::BigInt),
    ],
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let snapshot = context.snapshot.clone();
    let tables: Vec<_> = context
        .catalog
        .tables()
        .map(|table| Arc::clone(&table.def))
        .filter(|table| table.kind != TableKind::Stream)
        .collect();
    Arc::new(move || {
        let snapshot = snapshot.clone();
        Box::new(tables.clone().into_iter().flat_map(move |table| {
            let (snapshot, mut count) = (snapshot.clone(), SizeCounter::new(table));
            std::iter::from_fn(move || count.step(&snapshot).transpose())
        }))
    })
}

/// An incremental count of one table's size. The statement can be cancelled between steps.
struct SizeCounter {
    table: Arc<TableDef>,
    hot: SliceLister,
    cold: SliceLister,
    upload_cursor: Vec<u8>,
    sizes: Option<Sizes>,
}

/// The running totals of one table.
#[derive(Default)]
struct Sizes {
    hot_rows: u64,
    hot_bytes: u64,
    cold_rows: u64,
    cold_bytes: u64,
    segments: u64,
    files: u64,
    file_bytes: u64,
}

impl SizeCounter {
    fn new(table: Arc<TableDef>) -> Self {
        Self {
            hot: SliceLister::new(table.number, SlicesWith::HotRows),
            cold: SliceLister::new(table.number, SlicesWith::Segments),
            upload_cursor: Vec::new(),
            sizes: Some(Sizes::default()),
            table,
        }
    }

    /// Counts the next page of slices and uploads. Returns an empty page while any remain, then the table's row, and then
    /// `None`.
    fn step(&mut self, snapshot: &Snapshot) -> Result<Option<Vec<Vec<Value>>>, Error> {
        let Some(mut sizes) = self.sizes.take() else {
            return Ok(None);
        };
        let table = &self.table;
        let (hot, cold) = (
            self.hot.next_page(snapshot)?,
            self.cold.next_page(snapshot)?,
        );
        let uploaded = if table.has_file_column() {
            uploads::next_page(
                snapshot,
                Selection::Table(table.number),
                &mut self.upload_cursor,
            )?
        } else {
            None
        };
        if hot.is_empty() && cold.is_empty() && uploaded.is_none() {
            let names = [
                table.id.namespace.as_str(),
                &table.id.name,
                table.kind.as_str(),
                &table.options.storage_id,
            ]
            .map(text);
            let numbers = [
                sizes.hot_rows,
                sizes.hot_bytes,
                sizes.cold_rows,
                sizes.cold_bytes,
                sizes.segments,
                sizes.files,
                sizes.file_bytes,
            ]
            .map(unsigned);
            return Ok(Some(vec![names.into_iter().chain(numbers).collect()]));
        }
        for found in hot {
            if let Some(hot) = cold_tier::hot_rows(
                snapshot,
                &Slice::new(table.number, &found.scope),
                SeqRange::ALL,
                |_| false,
            )? {
                sizes.hot_rows += hot.rows;
                sizes.hot_bytes += hot.bytes;
            }
        }
        for found in cold {
            let summary = ColdSummary::of(snapshot, &Slice::new(table.number, &found.scope))?;
            sizes.cold_rows += summary.live_rows;
            sizes.cold_bytes += summary.bytes;
            sizes.segments += summary.segments.len() as u64;
        }
        for upload in uploaded.iter().flatten() {
            if let Some(info) = &upload.info
                && uploads::row_of(snapshot, Some(&**table), upload)?.is_some()
            {
                sizes.files += 1;
                sizes.file_bytes += info.size;
            }
        }
        self.sizes = Some(sizes);
        Ok(Some(Vec::new()))
    }
}
