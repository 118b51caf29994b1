//! JSON and NDJSON output, with one object per row. Values appear as the server sends them, so numbers that JavaScript
//! cannot represent are strings.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use kalam_link::Json;

use crate::output::Rows;

pub fn write_array(rows: Rows<'_>, out: &mut dyn Write) -> io::Result<()> {
    let names = distinct_names(rows.schema.iter().map(|field| &field.name));
    out.write_all(b"[")?;
    for (index, row) in rows.rows.iter().enumerate() {
        out.write_all(if index == 0 { b"\n  " } else { b",\n  " })?;
        write_object(&names, row, out)?;
    }
    out.write_all(if rows.rows.is_empty() {
        b"]\n"
    } else {
        b"\n]\n"
    })
}

pub fn write_lines(rows: Rows<'_>, out: &mut dyn Write) -> io::Result<()> {
    let names = distinct_names(rows.schema.iter().map(|field| &field.name));
    for row in rows.rows {
        write_object(&names, row, out)?;
        out.write_all(b"\n")?;
    }
    Ok(())
}

/// Makes duplicate column names unique, as kalam-link does. The first keeps its name, and the others become `name_2`,
/// `name_3` and so on.
pub fn distinct_names<'a>(names: impl Iterator<Item = &'a String> + Clone) -> Vec<String> {
    let written: BTreeSet<_> = names.clone().collect();
    let mut counts = BTreeMap::new();
    names
        .map(|name| {
            let count = counts.entry(name).or_insert(0);
            *count += 1;
            if *count == 1 {
                return name.clone();
            }
            while written.contains(&format!("{name}_{count}")) {
                *count += 1;
            }
            format!("{name}_{count}")
        })
        .collect()
}

fn write_object(names: &[String], row: &[Json], out: &mut dyn Write) -> io::Result<()> {
    out.write_all(b"{")?;
    for (index, (name, cell)) in names.iter().zip(row).enumerate() {
        if index > 0 {
            out.write_all(b",")?;
        }
        serde_json::to_writer(&mut *out, name)?;
        out.write_all(b":")?;
        serde_json::to_writer(&mut *out, cell)?;
    }
    out.write_all(b"}")
}
