//! Writes record batches as CSV, TSV, NDJSON or a JSON array.

use std::borrow::Cow;
use std::io::{BufWriter, Write as _};

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use kalam_link::Value;
use kalam_link::core::cell::{append_cell, append_text};

use super::ExportTarget;
use crate::import_export::csv::{append_field, append_quoted};
use crate::import_export::error::Error;
use crate::import_export::file_format::Format;
use crate::import_export::file_options::CsvOptions;
use crate::import_export::formula_escape;
use crate::import_export::value_encoding::{self, Column};

const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// A writer for the text formats.
pub struct TextWriter {
    out: BufWriter<ExportTarget>,
    columns: Vec<Column>,
    format: Format,
    csv: CsvOptions,
    has_rows: bool,
    line: Vec<u8>,
}

impl TextWriter {
    pub fn begin(
        target: ExportTarget,
        schema: &Schema,
        format: Format,
        csv: &CsvOptions,
    ) -> Result<Self, Error> {
        let mut text = Self {
            out: BufWriter::with_capacity(WRITE_BUFFER_BYTES, target),
            columns: value_encoding::columns(schema)?,
            format,
            csv: csv.clone(),
            has_rows: false,
            line: Vec::new(),
        };
        if format == Format::Json {
            text.line.push(b'[');
        }
        if csv.excel {
            text.line.extend_from_slice("\u{feff}".as_bytes());
        }
        if format.is_delimited() && !csv.no_header {
            let names = text
                .columns
                .iter()
                .map(|column| Value::Text(column.name.clone()));
            let csv = CsvOptions {
                null: String::new(),
                ..csv.clone()
            };
            append_record(names, &csv, format, &mut text.line);
        }
        text.write_line()?;
        Ok(text)
    }

    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let arrays = value_encoding::normalized_arrays(batch, &self.columns)?;
        for row in 0..batch.num_rows() {
            let columns = arrays.iter().zip(&self.columns);
            let values = columns
                .map(|(array, column)| value_encoding::value_at(array, column.data_type, row));
            match self.format {
                Format::Json => {
                    self.line
                        .extend_from_slice(if self.has_rows { b",\n" } else { b"\n" });
                    append_object(values, &self.columns, &mut self.line);
                }
                Format::Ndjson => {
                    append_object(values, &self.columns, &mut self.line);
                    self.line.push(b'\n');
                }
                format => append_record(values, &self.csv, format, &mut self.line),
            }
            self.has_rows = true;
            self.write_line()?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> Result<(), Error> {
        if self.format == Format::Json {
            self.line.extend_from_slice(b"\n]\n");
            self.write_line()?;
        }
        let name = self.out.get_ref().name.clone();
        let target = self.out.into_inner();
        let target = target.map_err(|error| Error::Write {
            name,
            source: error.into_error(),
        })?;
        target.close()
    }

    fn write_line(&mut self) -> Result<(), Error> {
        let written = self.out.write_all(&self.line);
        self.line.clear();
        written.map_err(|source| self.out.get_ref().failed(source))
    }
}

fn append_record(
    values: impl Iterator<Item = Value>,
    csv: &CsvOptions,
    format: Format,
    line: &mut Vec<u8>,
) {
    let delimiter = csv.delimiter_byte(format);
    for (index, value) in values.enumerate() {
        if index > 0 {
            line.push(delimiter);
        }
        let text = value_encoding::text_of(&value);
        let text = text
            .as_deref()
            .map(|text| match csv.excel && !is_number(&value, text) {
                true => formula_escape::escape(text),
                false => Cow::Borrowed(text),
            });
        match text.as_deref() {
            // A spreadsheet may split on any of these characters, and the text after the split could be a formula.
            Some(text) if csv.excel && text.contains([',', ';', '\t']) => append_quoted(text, line),
            text => append_field(text, &csv.null, delimiter, line),
        }
    }
    line.extend_from_slice(if csv.excel { b"\r\n" } else { b"\n" });
}

/// Returns whether a spreadsheet reads the value as a number. It reads `-Infinity` as a formula.
fn is_number(value: &Value, text: &str) -> bool {
    !matches!(value, Value::Text(_) | Value::Bytes(_)) && text.parse().is_ok_and(f64::is_finite)
}

fn append_object(values: impl Iterator<Item = Value>, columns: &[Column], line: &mut Vec<u8>) {
    line.push(b'{');
    for (index, (value, column)) in values.zip(columns).enumerate() {
        if index > 0 {
            line.push(b',');
        }
        append_text(&column.name, line);
        line.push(b':');
        match value_encoding::has_mistakable_number(&value).then(|| value_encoding::text_of(&value))
        {
            Some(Some(text)) => append_text(&text, line),
            _ => append_cell(&value, line),
        }
    }
    line.push(b'}');
}
