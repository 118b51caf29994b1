//! Decodes single pages of a column chunk. Parquet's own reader would create two zstd contexts and decompress the
//! dictionary for every read, which takes longer than the page itself.

use std::cell::RefCell;
use std::io;
use std::sync::Arc;

use arrow::array::{Array as _, ArrayRef};
use bytes::Bytes;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReader, RowGroups};
use parquet::arrow::{FieldLevels, ProjectionMask, parquet_to_arrow_field_levels};
use parquet::basic::Encoding;
use parquet::column::page::{Page, PageIterator, PageMetadata, PageReader};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, RowGroupMetaData};
use parquet::file::serialized_reader::SerializedPageReader;
use zstd::zstd_safe::{self, DCtx};

thread_local! {
    static DECOMPRESSOR: RefCell<DCtx<'static>> = RefCell::new(DCtx::create());
}

/// A decoder for the pages of one column chunk.
pub(crate) struct PageDecoder<'a> {
    file: &'a ArrowReaderMetadata,
    column: usize,
    levels: FieldLevels,
    /// The decompressed dictionary, once a page has needed it.
    dictionary: Option<Page>,
}

impl<'a> PageDecoder<'a> {
    pub fn new(file: &'a ArrowReaderMetadata, column: usize) -> Result<Self> {
        let (schema, fields) = (file.parquet_schema(), file.schema().fields());
        let projection = ProjectionMask::roots(schema, [column]);
        Ok(Self {
            file,
            column,
            levels: parquet_to_arrow_field_levels(schema, projection, Some(fields))?,
            dictionary: None,
        })
    }

    /// Decodes a stored page that has `rows` rows. `dictionary` returns the chunk's stored dictionary page.
    pub fn decode(
        &mut self,
        stored: Bytes,
        rows: usize,
        dictionary: impl FnOnce() -> Bytes,
    ) -> Result<ArrayRef> {
        let page = self.decompress(stored)?;
        if page.encoding() == Encoding::RLE_DICTIONARY && self.dictionary.is_none() {
            self.dictionary = Some(self.decompress(dictionary())?);
        }
        let chunk = OnePage {
            metadata: self.file.metadata(),
            rows,
            pages: self.dictionary.iter().cloned().chain([page]).collect(),
        };
        let batch =
            ParquetRecordBatchReader::try_new_with_row_groups(&self.levels, &chunk, rows, None)?
                .next()
                .transpose()?;
        let mut array = batch
            .filter(|batch| batch.num_rows() == rows)
            .and_then(|batch| batch.into_parts().1.pop())
            .ok_or_else(|| invalid("rows are missing"))?;
        array.shrink_to_fit();
        Ok(array)
    }

    fn decompress(&self, stored: Bytes) -> Result<Page> {
        // The reader parses the header, and leaves the rest as it is, because this chunk claims to be uncompressed.
        let chunk = ColumnChunkMetaData::builder(self.file.parquet_schema().column(self.column))
            .set_total_compressed_size(stored.len() as i64)
            .build()?;
        let mut page = SerializedPageReader::new(Arc::new(stored), &chunk, 0, None)?
            .get_next_page()?
            .ok_or_else(|| invalid("a page is missing"))?;
        let (Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. }) = &mut page else {
            return Err(invalid("a page has an unknown version"));
        };
        let size = zstd_safe::get_frame_content_size(buf).ok().flatten();
        let size = size.ok_or_else(|| invalid("a page has an unknown compression"))?;
        let mut plain = Vec::with_capacity(size as usize);
        DECOMPRESSOR
            .with_borrow_mut(|context| context.decompress(&mut plain, buf))
            .map_err(|code| io::Error::other(zstd_safe::get_error_name(code)))?;
        *buf = plain.into();
        Ok(page)
    }
}

fn invalid(detail: &str) -> ParquetError {
    ParquetError::General(detail.to_owned())
}

/// A data page, after its dictionary if it has one, presented as a whole file.
struct OnePage<'a> {
    metadata: &'a ParquetMetaData,
    rows: usize,
    pages: Vec<Page>,
}

impl RowGroups for OnePage<'_> {
    fn num_rows(&self) -> usize {
        self.rows
    }

    fn column_chunks(&self, _: usize) -> Result<Box<dyn PageIterator>> {
        let pages = Pages(self.pages.clone().into_iter());
        Ok(Box::new(OneChunk(Some(Box::new(pages)))))
    }

    fn row_groups(&self) -> Box<dyn Iterator<Item = &RowGroupMetaData> + '_> {
        Box::new(std::iter::empty())
    }

    fn metadata(&self) -> &ParquetMetaData {
        self.metadata
    }
}

struct OneChunk(Option<Box<dyn PageReader>>);

impl Iterator for OneChunk {
    type Item = Result<Box<dyn PageReader>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.take().map(Ok)
    }
}

impl PageIterator for OneChunk {}

struct Pages(std::vec::IntoIter<Page>);

impl Iterator for Pages {
    type Item = Result<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(Ok)
    }
}

impl PageReader for Pages {
    fn get_next_page(&mut self) -> Result<Option<Page>> {
        Ok(self.0.next())
    }

    fn peek_next_page(&mut self) -> Result<Option<PageMetadata>> {
        Ok(self.0.as_slice().first().map(|page| PageMetadata {
            num_rows: None,
            num_levels: Some(page.num_values() as usize),
            is_dict: page.is_dictionary_page(),
        }))
    }

    fn skip_next_page(&mut self) -> Result<()> {
        self.0.next();
        Ok(())
    }
}
