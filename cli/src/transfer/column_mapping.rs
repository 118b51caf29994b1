//! Which column of the input fills which column of the table.

use kalam_link::Field;

use super::column_names::folded;
use super::error::Error;
use super::notices::{Notes, listed};

pub struct Mapping {
    /// The columns that the input may fill.
    pub fields: Vec<Field>,
    /// Their names, as [`folded`] gives them.
    letters: Vec<String>,
    /// Other columns of the table, which `--columns` leaves out.
    unchosen: Vec<String>,
    /// For each column of the input its place among `fields`.
    pub targets: Vec<Option<usize>>,
    /// The places among `fields` that are filled, in the order of a row's parameters.
    pub filled: Vec<usize>,
}

impl Mapping {
    /// `chosen` are those of `--columns`.
    pub fn new(table: &[Field], chosen: Vec<Field>) -> Self {
        let filled = (0..chosen.len()).collect();
        let fields = if chosen.is_empty() {
            table.to_vec()
        } else {
            chosen
        };
        let unchosen = table.iter().filter(|field| !fields.contains(field));
        let unchosen = unchosen.map(|field| field.name.clone()).collect();
        Self {
            letters: fields.iter().map(|field| folded(&field.name)).collect(),
            fields,
            unchosen,
            targets: Vec::new(),
            filled,
        }
    }

    /// For a table that is made from the input.
    pub fn fixed(fields: Vec<Field>, targets: Vec<Option<usize>>) -> Self {
        Self {
            targets,
            ..Self::new(&[], fields)
        }
    }

    /// Takes in the names that are new.
    pub fn extend(&mut self, names: &[String]) {
        for name in names.iter().skip(self.targets.len()) {
            let target = self.target(name, names);
            self.targets.push(target);
            if let Some(target) = target.filter(|target| !self.filled.contains(target)) {
                self.filled.push(target);
            }
        }
    }

    /// Exactly this name, else the same in another case, else the only one with the same letters and digits.
    fn target(&self, name: &str, names: &[String]) -> Option<usize> {
        if self.unchosen.iter().any(|other| other == name) {
            return None;
        }
        let own = || self.fields.iter().map(|field| field.name.as_str());
        let loosely = || {
            let letters = folded(name);
            let mut like = own()
                .enumerate()
                .filter(|(target, _)| self.letters[*target] == letters);
            let (target, own) = like.next().filter(|_| like.next().is_none())?;
            // `_id` is not `id` where there are both.
            (!names.iter().any(|other| other.eq_ignore_ascii_case(own))).then_some(target)
        };
        let in_any_case = || own().position(|own| own.eq_ignore_ascii_case(name));
        own()
            .position(|own| own == name)
            .or_else(in_any_case)
            .or_else(loosely)
    }

    /// A header has every column that is filled, and once.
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

    /// Names what the table has no column for, and the columns that it could be meant for.
    pub fn report(&self, names: &[String], notes: &mut Notes) -> Result<(), Error> {
        let pairs = names.iter().zip(&self.targets);
        let extra = pairs.filter(|(name, target)| target.is_none() && !name.is_empty());
        let extra: Vec<String> = extra.map(|(name, _)| name.clone()).collect();
        if extra.is_empty() {
            return Ok(());
        }
        let unfilled = (0..self.fields.len()).filter(|target| !self.filled.contains(target));
        let columns: Vec<String> = unfilled
            .map(|target| self.fields[target].name.clone())
            .collect();
        if self.filled.is_empty() {
            return Err(Error::NoCommonColumn {
                names: extra,
                columns,
            });
        }
        let left_out = format!(
            "left out, since the table has no such column: {}",
            listed(&extra)
        );
        match columns.is_empty() {
            true => notes.warn(left_out),
            false => notes.warn(format_args!(
                "{left_out}; the input has nothing for {}",
                listed(&columns)
            )),
        }
        Ok(())
    }
}
