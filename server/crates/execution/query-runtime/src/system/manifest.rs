//! `system.manifest`: one row for each slice that has segments. It opens no segment file and exposes no row data.

use std::collections::VecDeque;
use std::sync::Arc;

use kalam_engine::Table;
use kalam_link_core::{DataType, Value};
use kalam_model::{Scope, Segment, TableDef};
use kalam_segment::file_names;
use kalam_store::cold_tier::{self, ColdSummary};
use kalam_store::list_slices::{SliceLister, SlicesWith};
use kalam_store::{Error, Slice, Snapshot};
use serde_json::json;

use super::context::SystemContext;
use super::paged_table::OpenPages;
use super::{Rows, SYSTEM, SystemTable, count, optional_time, text, unsigned};

pub const COLUMNS: &[(&str, DataType)] = &[
    ("namespace_id", DataType::Text),
    ("table_name", DataType::Text),
    ("scope", DataType::Text),
    ("segments", DataType::BigInt),
    ("hot_rows", DataType::BigInt),
    ("cold_rows", DataType::BigInt),
    ("deleted_rows", DataType::BigInt),
    ("bytes", DataType::BigInt),
    ("min_seq", DataType::BigInt),
    ("max_seq", DataType::BigInt),
    ("last_flush", DataType::DateTime),
    ("manifest_json", DataType::Json),
];

pub(super) const TABLE: SystemTable = SystemTable {
    namespace: SYSTEM,
    name: "manifest",
    columns: COLUMNS,
    rows: Rows::Pages(open),
};

fn open(context: &SystemContext<'_>) -> OpenPages {
    let (snapshot, catalog) = (context.snapshot.clone(), Arc::clone(&context.catalog));
    Arc::new(move || {
        let mut pages = ManifestCursor::new(snapshot.clone(), catalog.tables().cloned().collect());
        Box::new(std::iter::from_fn(move || {
            pages.next_page().map_err(Into::into).transpose()
        }))
    })
}

/// A cursor over the manifest rows of a list of tables.
pub struct ManifestCursor {
    snapshot: Snapshot,
    tables: VecDeque<(SliceLister, Arc<Table>)>,
}

impl ManifestCursor {
    pub fn new(snapshot: Snapshot, tables: Vec<Arc<Table>>) -> Self {
        let tables = tables.into_iter().map(|table| {
            (
                SliceLister::new(table.def.number, SlicesWith::Segments),
                table,
            )
        });
        Self {
            snapshot,
            tables: tables.collect(),
        }
    }

    pub fn next_page(&mut self) -> Result<Option<Vec<Vec<Value>>>, Error> {
        while let Some((slices, table)) = self.tables.front_mut() {
            let page = slices.next_page(&self.snapshot)?;
            if !page.is_empty() {
                return page
                    .iter()
                    .map(|found| row(&self.snapshot, &table.def, &found.scope))
                    .collect::<Result<_, _>>()
                    .map(Some);
            }
            self.tables.pop_front();
        }
        Ok(None)
    }
}

fn row(snapshot: &Snapshot, table: &TableDef, scope: &Scope) -> Result<Vec<Value>, Error> {
    let slice = Slice::new(table.number, scope);
    let summary = ColdSummary::of(snapshot, &slice)?;
    let hot = cold_tier::hot_rows(snapshot, &slice, summary.hot, |_| false)?;
    let segments = || summary.segments.iter().map(|(segment, _)| segment);
    Ok(vec![
        text(table.id.namespace.as_str()),
        text(&*table.id.name),
        text(match scope {
            Scope::Shared => "shared",
            Scope::User(user) => user.as_str(),
        }),
        count(summary.segments.len()),
        unsigned(hot.map_or(0, |hot| hot.rows)),
        unsigned(summary.live_rows),
        unsigned(summary.dead_rows),
        unsigned(summary.bytes),
        segments()
            .next()
            .map_or(Value::Null, |first| unsigned(first.seqs.first.0)),
        segments()
            .next_back()
            .map_or(Value::Null, |last| unsigned(last.seqs.last.0)),
        optional_time(segments().map(|segment| segment.written_at).max()),
        Value::Json(
            json!({"files": Vec::from_iter(summary.segments.iter().map(file))}).to_string(),
        ),
    ])
}

fn file((segment, dead): &(Segment, u64)) -> serde_json::Value {
    json!({
        "storage": segment.place.storage,
        "file": file_names::path(&segment.place, segment.name),
        "rows": segment.rows,
        "deleted_rows": dead,
        "bytes": segment.bytes,
    })
}
