//! Table output in GitHub Flavored Markdown.

use std::io::{self, Write};

use crate::output::{Rows, Style, display_text};

pub fn write(rows: Rows<'_>, style: &Style, out: &mut dyn Write) -> io::Result<()> {
    write_line(rows.display_names().map(|name| escape(&name)), out)?;
    write_line(rows.schema.iter().map(|_| "---".to_owned()), out)?;
    for row in rows.rows {
        let cells = rows.cells(row);
        write_line(
            cells.map(|(field, cell)| escape(&display_text(cell, &field.data_type, &style.null))),
            out,
        )?;
    }
    // Without a blank line, the next table would continue this one.
    out.write_all(b"\n")
}

fn write_line(cells: impl Iterator<Item = String>, out: &mut dyn Write) -> io::Result<()> {
    for cell in cells {
        write!(out, "| {cell} ")?;
    }
    out.write_all(b"|\n")
}

/// Escapes newlines and pipes, which would end a table cell.
fn escape(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('|', "\\|")
        .replace('\n', "<br>")
}
