//! Reads a few rows from decoded pages, which are cached. The next lookup in such a page only copies its values.

use std::ops::Range;

use arrow::array::{Array, ArrayRef, AsArray as _};
use arrow::compute::interleave;
use arrow::datatypes::Int64Type;
use kalam_model::SeqId;
use parquet::arrow::arrow_reader::RowSelection;

use super::{LOOKUP_ROWS_MAX, Reader, SelectedRows, corrupt, extract_range};
use crate::error::Error;
use crate::footer::PageId;
use crate::page::PageDecoder;

impl Reader {
    /// Keeps the selected rows that have one of these sequence numbers, which must be distinct and in ascending order.
    pub async fn keep_seqs(
        &self,
        selected: &mut SelectedRows,
        seqs: &[SeqId],
    ) -> Result<(), Error> {
        let (group, column) = (selected.group, self.segment.columns.len());
        let (runs, mut ids, mut rest) = (&self.footer.groups[group], Vec::new(), seqs);
        let mut seqs_by_page = Vec::new();
        while let Some(first) = rest.first() {
            let page = runs.partition_point(|run| run.seqs.last < *first);
            let Some(run) = runs.get(page) else { break };
            let listed = rest.partition_point(|seq| *seq <= run.seqs.last);
            seqs_by_page.push((run.rows.start, &rest[..listed]));
            rest = &rest[listed..];
            ids.push(PageId {
                group,
                column,
                page,
            });
        }
        let pages = self.pages(&ids).await?;
        let rows = (pages.iter().zip(seqs_by_page)).flat_map(|(page, (first_row, seqs))| {
            let stored = page.as_primitive::<Int64Type>().values();
            let found = seqs
                .iter()
                .map(move |seq| stored.binary_search(&seq.0.cast_signed()));
            found
                .flatten()
                .map(move |row| first_row + row..first_row + row + 1)
        });
        let listed = RowSelection::from_consecutive_ranges(rows, self.footer.rows_of(group));
        selected.selection = selected.selection.intersection(&listed);
        selected.is_lookup = seqs.len() <= LOOKUP_ROWS_MAX;
        Ok(())
    }

    /// Copies the selected values of each column from its pages.
    pub(super) async fn look_up(
        &self,
        selected: &SelectedRows,
        columns: &[usize],
    ) -> Result<Vec<ArrayRef>, Error> {
        let (group, rows) = (selected.group, positions(&selected.selection));
        // For each column and row: an index into the column's part of `ids`, and the row's position in that page.
        let mut values = Vec::with_capacity(columns.len() * rows.len());
        let mut ids = Vec::with_capacity(columns.len());
        for &column in columns {
            let (first, mut current) = (ids.len(), 0..0);
            for row in &rows {
                if !current.contains(row) {
                    let id = self.footer.page_of(group, column, *row);
                    current = self.footer.rows_of_page(id);
                    ids.push(id);
                }
                values.push((ids.len() - first - 1, row - current.start));
            }
        }
        let pages = self.pages(&ids).await?;
        let pages: Vec<&dyn Array> = pages.iter().map(AsRef::as_ref).collect();
        let mut rest = pages.as_slice();
        let array = |values: &[(usize, usize)]| {
            let own;
            (own, rest) = rest.split_at(values[values.len() - 1].0 + 1);
            interleave(own, values).map_err(|error| corrupt(&self.segment, error))
        };
        values.chunks(rows.len()).map(array).collect()
    }

    /// Returns these decoded pages of one row group. The blocks of all pages that are not cached are fetched together.
    async fn pages(&self, ids: &[PageId]) -> Result<Vec<ArrayRef>, Error> {
        let mut pages = Vec::from_iter(ids.iter().map(|id| self.cache.page(&self.segment, *id)));
        if pages.iter().any(Option::is_none) {
            Box::pin(self.decode_missing(ids, &mut pages)).await?;
        }
        Ok(pages.into_iter().flatten().collect())
    }

    async fn decode_missing(
        &self,
        ids: &[PageId],
        pages: &mut [Option<ArrayRef>],
    ) -> Result<(), Error> {
        let (footer, undecodable) = (&self.footer, |error| corrupt(&self.segment, error));
        let missing = ids.iter().copied().zip(pages);
        let mut missing = Vec::from_iter(missing.filter(|(_, page)| page.is_none()));
        let ranges: Vec<Range<u64>> = (missing.iter())
            .flat_map(|(id, _)| [footer.bytes_of_page(*id), footer.bytes_of_dictionary(*id)])
            .filter(|range| !range.is_empty())
            .collect();
        let blocks = self.blocks(&ranges, 0).await?;
        for chunk in missing.chunk_by_mut(|(a, _), (b, _)| a.column == b.column) {
            let mut decoder =
                PageDecoder::new(&footer.arrow, chunk[0].0.column).map_err(undecodable)?;
            for (id, page) in chunk {
                let stored = extract_range(&blocks, &footer.bytes_of_page(*id));
                let dictionary = || extract_range(&blocks, &footer.bytes_of_dictionary(*id));
                let array = decoder
                    .decode(stored, footer.rows_of_page(*id).len(), dictionary)
                    .map_err(undecodable)?;
                self.cache.insert_page(&self.segment, *id, &array);
                **page = Some(array);
            }
        }
        Ok(())
    }
}

/// Returns the positions of the selected rows in their row group.
fn positions(selection: &RowSelection) -> Vec<usize> {
    let (mut rows, mut start) = (Vec::new(), 0);
    for selector in selection.iter() {
        if !selector.skip {
            rows.extend(start..start + selector.row_count);
        }
        start += selector.row_count;
    }
    rows
}
