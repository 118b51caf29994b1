//! The table columns that an import fills. Each value goes first to its column's format inference, and later to its
//! converter.

use std::collections::BTreeMap;

use kalam_link::core::value::FieldFlag;
use kalam_link::{DataType, Field, Json};

use super::column_mapping::ColumnMapping;
use super::conventions::{Convention, PointMeaning};
use super::convert::{self, Converter};
use super::error::Error;
use super::file_format::Format;
use super::format_inference::{FormatInference, InputConventions};
use super::input_options::ForColumn;
use super::print_warnings::Notices;
use super::reader::{Cells, Input, RawRow};
use super::row_error::Rejection;

/// One parameter for each column filled so far. `None` selects the column's default.
pub type Params = Vec<Option<Json>>;

/// The per-column state of an import.
pub struct TargetColumns {
    input: Input,
    mapping: ColumnMapping,
    /// The format inference for each field of the mapping.
    inferences: Vec<FormatInference>,
    /// The converter for each field of the mapping.
    pub converters: Vec<Converter>,
    /// Number of columns that the header or the first object fills. A missing value is NULL in these columns, and the
    /// column's default in the others.
    pub leading: usize,
    /// Whether blank rows are skipped even if the table could store them.
    pub skips_blank_rows: bool,
    /// The line of the first value in each unnamed input column, by column index.
    unnamed: BTreeMap<usize, u64>,
}

impl TargetColumns {
    pub fn new(
        mut mapping: ColumnMapping,
        names: &[String],
        input: &Input,
        point: PointMeaning,
    ) -> Result<Self, Error> {
        let options = &input.options;
        check_named(&options.decimal, &mapping.fields, convert::is_number)?;
        check_named(&options.date_order, &mapping.fields, convert::is_time)?;
        check_named(&options.time_unit, &mapping.fields, convert::is_time)?;
        mapping.extend(names);
        if !input.format.is_json() {
            mapping.check_header()?;
        }
        let fields = mapping.fields.iter();
        Ok(Self {
            input: input.clone(),
            inferences: fields
                .clone()
                .map(|field| FormatInference::new(field.clone(), point))
                .collect(),
            converters: fields
                .map(|field| Converter::new(field.data_type, input.csv.null.clone()))
                .collect(),
            leading: mapping.filled.len(),
            skips_blank_rows: false,
            unnamed: BTreeMap::new(),
            mapping,
        })
    }

    /// Returns the filled columns in parameter order.
    pub fn filled(&self) -> impl ExactSizeIterator<Item = &Field> {
        self.mapping
            .filled
            .iter()
            .map(|target| &self.mapping.fields[*target])
    }

    /// Returns whether format inference has seen all of these input columns.
    pub fn has_seen_columns(&self, names: &[String]) -> bool {
        names.len() == self.mapping.targets.len()
    }

    /// Returns whether the input's own types make format inference unnecessary.
    pub fn have_types(&self, types: &BTreeMap<usize, DataType>) -> bool {
        let kind = |data_type| (convert::is_number(data_type), convert::is_time(data_type));
        let is_suitable = |(position, own): (&usize, &DataType)| {
            self.mapping.targets[*position]
                .is_none_or(|target| kind(self.mapping.fields[target].data_type) == kind(*own))
        };
        !types.is_empty() && types.iter().all(is_suitable)
    }

    pub fn observe(&mut self, row: RawRow<'_>) {
        self.mapping.extend(row.names);
        if self.leading == 0 {
            self.lead_with_first_row(&row);
        }
        for (position, cell) in row.cells.into_iter().flatten() {
            if let Some(target) = self.mapping.targets[position] {
                let cell = cell.for_column(self.mapping.fields[target].data_type);
                self.inferences[target].observe(&cell, row.line);
            } else if row.names[position].is_empty() && !cell.is_blank() {
                self.unnamed.entry(position).or_insert(row.line);
            }
        }
    }

    /// Takes the leading columns from the first row. An object's keys are sorted, because they have no inherent order
    /// and state files list them sorted.
    fn lead_with_first_row(&mut self, row: &RawRow<'_>) {
        let ColumnMapping {
            filled, targets, ..
        } = &mut self.mapping;
        if row.input.starts_with('{') {
            let position = |target| targets.iter().position(|own| *own == Some(target));
            filled.sort_by_cached_key(|target| {
                position(*target).map(|position| &row.names[position])
            });
        }
        self.leading = filled.len();
    }

    /// Decides each column's format while more rows may follow.
    pub fn decide_formats_so_far(&mut self, notices: &mut Notices) -> Result<(), Error> {
        self.decide_formats(None, notices)
    }

    /// Decides each column's format after the last row.
    pub fn decide_final_formats(&mut self, notices: &mut Notices) -> Result<(), Error> {
        self.decide_formats(
            Some(InputConventions::from_columns(self.inferences.iter())),
            notices,
        )
    }

    fn decide_formats(
        &mut self,
        conventions: Option<InputConventions>,
        notices: &mut Notices,
    ) -> Result<(), Error> {
        for &target in &self.mapping.filled {
            let form = self.inferences[target].infer(&self.input.options, conventions, notices);
            self.converters[target].format = form.map_err(|question| Error::AmbiguousFormat {
                column: self.mapping.fields[target].name.clone(),
                question: Box::new(question),
            })?;
        }
        Ok(())
    }

    /// Fails if an input column would be skipped, unless the user selected the columns. Prints a note about FILE columns.
    pub fn report(&self, names: &[String], notices: &mut Notices) -> Result<(), Error> {
        for field in self
            .filled()
            .filter(|field| field.data_type == DataType::File)
        {
            notices.note(format_args!(
                "FILE column `{}` accepts only new values from `kalam file upload`, not exported ones; use --columns to skip it",
                field.name
            ));
        }
        match self.input.columns.is_empty() {
            true => self.mapping.check_unmatched(names, &self.unnamed, notices),
            false => Ok(()),
        }
    }

    /// Converts a row to parameters. Returns `None` for a blank row that is skipped.
    pub fn params(
        &mut self,
        cells: Cells<'_>,
        line: u64,
        notices: &mut Notices,
    ) -> Result<Option<Params>, Rejection> {
        let format = self.input.format;
        if format.is_json() {
            let is_known = |(position, _): &(usize, _)| self.mapping.targets[*position].is_some();
            if self.leading == 0 || !(cells.is_empty() || cells.iter().any(is_known)) {
                return Err(Rejection::NoKnownKey);
            }
        }
        let is_blank = !format.is_json() && cells.iter().all(|(_, cell)| cell.is_blank());
        if is_blank && (cells.is_empty() || format == Format::Xlsx) {
            return Ok(None);
        }
        let params = self.convert(cells, line, notices)?;
        if is_blank && self.skips_blank_row(&params, notices) {
            return Ok(None);
        }
        Ok(Some(params))
    }

    /// Returns whether a blank row is skipped. If the table can store it, it is kept, because it may be an exported row
    /// of NULLs.
    fn skips_blank_row(&self, blank: &Params, notices: &mut Notices) -> bool {
        let is_null = |param: &Option<Json>| *param == Some(Json::Null);
        let needs_value = |field: &Field| field.flags.iter().any(|flag| *flag != FieldFlag::Unique);
        let mut pairs = self.filled().zip(blank);
        let passes = self.skips_blank_rows
            || pairs.any(|(field, param)| needs_value(field) && is_null(param));
        if !passes && blank.len() > 1 {
            notices.note("rows without any value are stored, because the table allows them");
        }
        passes
    }

    fn convert(
        &mut self,
        cells: Cells<'_>,
        line: u64,
        notices: &mut Notices,
    ) -> Result<Params, Rejection> {
        let mut values: Params = vec![None; self.converters.len()];
        for (position, cell) in cells {
            let Some(target) = self.mapping.targets[position] else {
                continue;
            };
            let column = || self.mapping.fields[target].name.clone();
            let converter = &mut self.converters[target];
            let known_warnings = converter.warnings.len();
            let value = converter.parameter(cell);
            for warning in &converter.warnings[known_warnings..] {
                notices.warn(format_args!(
                    "{}: {} (first on line {line})",
                    column(),
                    warning.text()
                ));
            }
            let value = value.map_err(|source| match self.input.format.is_delimited() {
                true => Rejection::Field {
                    field: position + 1,
                    column: column(),
                    source,
                },
                false => Rejection::Value {
                    column: column(),
                    source,
                },
            })?;
            if values[target].replace(value).is_some() {
                return Err(Rejection::TwoValues { column: column() });
            }
        }
        let filled = self.mapping.filled.iter().enumerate();
        Ok(filled
            .map(|(index, target)| {
                values[*target]
                    .take()
                    .or((index < self.leading).then_some(Json::Null))
            })
            .collect())
    }
}

/// Checks that every column named in an option exists and has a type that the option applies to.
fn check_named<T: Convention>(
    given: &[ForColumn<T>],
    fields: &[Field],
    is_suitable: fn(DataType) -> bool,
) -> Result<(), Error> {
    for given in given {
        if let Some(column) = &given.column
            && !fields
                .iter()
                .any(|field| given.names(&field.name) && is_suitable(field.data_type))
        {
            return Err(Error::NotForColumn {
                option: T::OPTION,
                column: column.clone(),
            });
        }
    }
    Ok(())
}
