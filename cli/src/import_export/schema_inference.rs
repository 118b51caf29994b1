//! `kalam import --create`: infers the columns of a new table from all rows of the input.

mod column_type;

use std::collections::HashSet;

use kalam_link::core::quote;
use kalam_link::{DataType, Field};

use self::column_type::TypeGuess;
use super::column_mapping::ColumnMapping;
use super::column_names::{column_name, normalized_name};
use super::convert::{is_number, is_time};
use super::error::Error;
use super::input_options::ReadOptions;
use super::print_warnings::Notices;
use super::reader::{ExpectedColumns, Input, Reader};
use super::row_source::RowSource;

// The server's limit.
const COLUMNS_MAX: usize = 1_000;

/// An input column that becomes a table column.
struct NewColumn {
    /// The column's index in the input.
    index: usize,
    header: String,
    name: String,
}

/// Opens the input and returns it together with the CREATE statement for `table`.
pub fn open(
    input: Input,
    table: &str,
    key: &[String],
    mut notices: Notices,
) -> Result<(RowSource, String), Error> {
    let mut reader = input.open(ExpectedColumns::New(&input.columns), &mut notices)?;
    let types = reader.outline().types;
    let guesses = match types.is_empty() {
        true => guess_types(&mut *reader, &input, &mut notices)?,
        false => vec![TypeGuess::default(); reader.names().len()],
    };
    let columns = new_columns(reader.names(), &guesses, &input)?;
    let key = key
        .iter()
        .map(|name| Ok(quote::identifier(&columns[find(&columns, name)?].name)));
    let key = key.collect::<Result<Vec<_>, Error>>()?;
    let mut targets = vec![None; guesses.len()];
    let mut fields = Vec::new();
    for (
        index,
        NewColumn {
            index: place, name, ..
        },
    ) in columns.iter().enumerate()
    {
        targets[*place] = Some(index);
        let found = types
            .get(place)
            .copied()
            .unwrap_or_else(|| guesses[*place].kind());
        let data_type = with_options(found, name, &input.options);
        fields.push(Field {
            name: name.clone(),
            data_type,
            index,
            flags: Vec::new(),
            element_type: None,
        });
    }
    let mut source = RowSource::open(
        input,
        reader,
        ColumnMapping::fixed(fields, targets),
        None,
        notices,
    )?;
    source.columns.skips_blank_rows = true;
    let mut lines = Vec::new();
    for (column, converter) in columns.iter().zip(&mut source.columns.converters) {
        if types.is_empty() && is_number(converter.data_type) {
            converter.data_type = guesses[column.index].number_type(converter.format.mark);
        }
        lines.push(format!(
            "{} {}",
            quote::identifier(&column.name),
            converter.data_type
        ));
    }
    if key.is_empty() {
        let name = column_name("row_id", 0, |name| {
            columns.iter().any(|column| column.name == name)
        });
        lines.insert(
            0,
            format!(
                "{} BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID()",
                quote::identifier(&name)
            ),
        );
    } else {
        lines.push(format!("PRIMARY KEY ({})", key.join(", ")));
    }
    Ok((
        source,
        format!("CREATE USER TABLE {table} (\n  {}\n);", lines.join(",\n  ")),
    ))
}

/// Scans the input and returns a type guess for each of its columns.
fn guess_types(
    reader: &mut dyn Reader,
    input: &Input,
    notices: &mut Notices,
) -> Result<Vec<TypeGuess>, Error> {
    let mut guesses = vec![TypeGuess::default(); reader.names().len()];
    while let Some(row) = reader.next()? {
        input.monitor.check()?;
        guesses.resize_with(row.names.len(), TypeGuess::default);
        for (place, cell) in row.cells.into_iter().flatten() {
            if input.csv.null.is_empty() || cell.text() != input.csv.null {
                guesses[place].observe(&cell, input.format);
            }
        }
    }
    reader.rewind(notices)?;
    Ok(guesses)
}

/// Returns the columns of `--columns`, or else every column that has a name or a value.
fn new_columns(
    headers: &[String],
    guesses: &[TypeGuess],
    input: &Input,
) -> Result<Vec<NewColumn>, Error> {
    let mut taken = HashSet::new();
    let mut columns = Vec::new();
    for (index, header) in headers.iter().enumerate() {
        let is_chosen = |name: &String| normalized_name(name) == normalized_name(header);
        let is_wanted = match input.columns.is_empty() {
            true => !header.is_empty() || guesses[index].has_values(),
            false => input.columns.iter().any(is_chosen),
        };
        if !is_wanted {
            continue;
        }
        if columns.len() == COLUMNS_MAX {
            return Err(Error::TooManyColumns {
                columns_max: COLUMNS_MAX,
            });
        }
        let name = column_name(header, index + 1, |name| taken.contains(name));
        taken.insert(name.clone());
        columns.push(NewColumn {
            index,
            header: header.clone(),
            name,
        });
    }
    for name in &input.columns {
        find(&columns, name)?;
    }
    match columns.is_empty() {
        true => Err(Error::Empty {
            name: input.location.to_string(),
        }),
        false => Ok(columns),
    }
}

/// Finds a column by its header or by its new name.
fn find(columns: &[NewColumn], name: &str) -> Result<usize, Error> {
    let by_header = columns.iter().position(|column| column.header == name);
    let by_name = || columns.iter().position(|column| column.name == name);
    let loosely = || {
        columns
            .iter()
            .position(|column| normalized_name(&column.header) == normalized_name(name))
    };
    by_header
        .or_else(by_name)
        .or_else(loosely)
        .ok_or_else(|| Error::NotInInput {
            column: name.to_owned(),
        })
}

/// Overrides the inferred type with a date or time type if `--time-unit` or `--date-order` names the column.
fn with_options(found: DataType, name: &str, options: &ReadOptions) -> DataType {
    if is_time(found) {
        found
    } else if options.time_unit.iter().any(|given| given.names(name)) {
        DataType::Timestamp
    } else if options.date_order.iter().any(|given| given.names(name)) {
        DataType::Date
    } else {
        found
    }
}
