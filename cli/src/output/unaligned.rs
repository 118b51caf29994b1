//! psql's unaligned format: values separated by `|`, without quoting. NULL is empty.

use std::io::{self, Write};

use crate::output::{Header, Rows, Style, text};

pub fn write(rows: Rows<'_>, style: &Style, out: &mut dyn Write) -> io::Result<()> {
    if style.header == Header::Shown {
        let names = rows.schema.iter().map(|field| field.name.as_str());
        writeln!(out, "{}", Vec::from_iter(names).join("|"))?;
    }
    for row in rows.rows {
        let values = rows
            .cells(row)
            .map(|(field, cell)| text(cell, &field.data_type).unwrap_or_default());
        writeln!(out, "{}", Vec::from_iter(values).join("|"))?;
    }
    Ok(())
}
