//! Maps the input's columns to the table's columns by name.

use std::collections::BTreeMap;

use kalam_link::Field;

use super::column_names::normalized_name;
use super::error::Error;
use super::print_warnings::Notices;

/// The columns that an exported query can have beside the table's own. The server sets them.
const SYSTEM_COLUMNS: [&str; 2] = ["_seq", "_row_id"];

/// The column in which `all_users` returns each row's owner.
const OWNER_COLUMN: &str = "_user";

/// The mapping from input columns to table columns.
pub struct ColumnMapping {
    /// The table columns that the input may fill.
    pub fields: Vec<Field>,
    /// The names of `fields`, normalized for loose matching.
    normalized_names: Vec<String>,
    /// The table columns that are generated, or that `--columns` excludes.
    excluded: Vec<String>,
    /// For each input column, the index in `fields` that it fills.
    pub targets: Vec<Option<usize>>,
    /// The indexes in `fields` that are filled, in the order of a row's parameters.
    pub filled: Vec<usize>,
}

impl ColumnMapping {
    /// Creates a mapping for an existing table. `chosen` holds the columns of `--columns`, or is empty for all.
    pub fn new(table: &[Field], chosen: Vec<Field>) -> Self {
        let filled = (0..chosen.len()).collect();
        let fields = if chosen.is_empty() {
            table.to_vec()
        } else {
            chosen
        };
        let excluded = table.iter().filter(|field| !fields.contains(field));
        let excluded = excluded.map(|field| field.name.clone()).collect();
        Self {
            normalized_names: fields
                .iter()
                .map(|field| normalized_name(&field.name))
                .collect(),
            fields,
            excluded,
            targets: Vec::new(),
            filled,
        }
    }

    /// Makes the mapping ignore the input's values for these columns.
    pub fn without(self, names: Vec<String>) -> Self {
        let mut fields = self.fields;
        fields.retain(|field| !names.contains(&field.name));
        let filled = (0..fields.len().min(self.filled.len())).collect();
        Self {
            filled,
            excluded: [self.excluded, names].concat(),
            ..Self::new(&fields, Vec::new())
        }
    }

    /// Creates a fixed mapping for a table that is created from the input.
    pub fn fixed(fields: Vec<Field>, targets: Vec<Option<usize>>) -> Self {
        Self {
            targets,
            ..Self::new(&[], fields)
        }
    }

    /// Maps the input columns that have not been seen before.
    pub fn extend(&mut self, names: &[String]) {
        for name in names.iter().skip(self.targets.len()) {
            let target = self.target(name, names);
            self.targets.push(target);
            if let Some(target) = target.filter(|target| !self.filled.contains(target)) {
                self.filled.push(target);
            }
        }
    }

    /// Finds the table column for an input column: an exact match, else a case-insensitive match, else the only column
    /// with the same letters and digits.
    fn target(&self, name: &str, names: &[String]) -> Option<usize> {
        if self.excluded.iter().any(|other| other == name) {
            return None;
        }
        let own = || self.fields.iter().map(|field| field.name.as_str());
        let loosely = || {
            let normalized = normalized_name(name);
            let mut like = own()
                .enumerate()
                .filter(|(target, _)| self.normalized_names[*target] == normalized);
            let (target, own) = like.next().filter(|_| like.next().is_none())?;
            // Do not map `_id` to `id` if the input has both.
            (!names.iter().any(|other| other.eq_ignore_ascii_case(own))).then_some(target)
        };
        let in_any_case = || own().position(|own| own.eq_ignore_ascii_case(name));
        own()
            .position(|own| own == name)
            .or_else(in_any_case)
            .or_else(loosely)
    }

    /// Checks that the header contains every filled column exactly once.
    pub fn check_header(&self) -> Result<(), Error> {
        for target in &self.filled {
            let column = self.fields[*target].name.clone();
            match self
                .targets
                .iter()
                .filter(|own| **own == Some(*target))
                .count()
            {
                0 => return Err(Error::NotInInput { column }),
                1 => {}
                _ => return Err(Error::ColumnTwice { column }),
            }
        }
        Ok(())
    }

    /// Fails if the table lacks an input column, because its values would be lost. `unnamed` has the line of the first value
    /// in each input column that has no name.
    pub fn check_unmatched(
        &self,
        headers: &[String],
        unnamed: &BTreeMap<usize, u64>,
        notices: &mut Notices,
    ) -> Result<(), Error> {
        let mut names = Vec::new();
        for (name, target) in headers.iter().zip(&self.targets) {
            if target.is_some() || name.is_empty() {
                continue;
            }
            let is_excluded = self
                .excluded
                .iter()
                .any(|own| own.eq_ignore_ascii_case(name));
            if SYSTEM_COLUMNS.contains(&name.as_str()) && !self.filled.is_empty() {
                notices.note(format_args!(
                    "`{name}` is skipped, because the server sets it"
                ));
            } else if !is_excluded || self.filled.is_empty() {
                names.push(name.clone());
            }
        }
        if names.is_empty() && unnamed.is_empty() {
            return Ok(());
        }
        let unfilled = (0..self.fields.len()).filter(|target| !self.filled.contains(target));
        let columns: Vec<String> = unfilled
            .map(|target| self.fields[target].name.clone())
            .collect();
        for (index, line) in unnamed {
            names.push(format!("column {} (line {line})", index + 1));
        }
        if self.filled.is_empty() {
            return Err(Error::NoCommonColumn { names, columns });
        }
        let matched = self.filled.iter().map(|target| &*self.fields[*target].name);
        let matched = Vec::from_iter(matched).join(",");
        if names.iter().any(|name| name == OWNER_COLUMN) {
            return Err(Error::OwnersInInput { matched });
        }
        Err(Error::UnmatchedColumns {
            names,
            columns,
            matched,
        })
    }
}
