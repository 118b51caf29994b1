//! Names new constraints and their indexes as PostgreSQL does. A constraint's name is unique in its table, and an
//! index's name in its namespace. The name of a UNIQUE constraint is both.

use std::collections::BTreeSet;
use std::sync::Arc;

use kalam_engine::{Catalog, Table};
use kalam_model::constraint::default_name;
use kalam_model::{ColumnId, ConstraintRule, IndexDef, IndexOrigin, TableDef};
use kalam_query_runtime::Error;
use kalam_sql::parse::constraint::{NewConstraint, NewRule};

use super::unique_constraints;

/// The names that are taken for one table.
pub(super) struct Names<'a> {
    catalog: &'a Catalog,
    def: &'a TableDef,
    indexes: &'a [Arc<IndexDef>],
    constraints: BTreeSet<String>,
    /// The indexes that the statement is going to create.
    new_indexes: BTreeSet<String>,
}

impl<'a> Names<'a> {
    pub fn new(catalog: &'a Catalog, table: &'a Table) -> Self {
        let def = &*table.def;
        let mut constraints =
            BTreeSet::from_iter((!def.has_hidden_key()).then(|| def.primary_key_name()));
        constraints.extend(def.constraints.iter().map(|one| one.name.clone()));
        constraints.extend(unique_constraints(table).map(|index| index.name.clone()));
        Self {
            catalog,
            def,
            indexes: &table.indexes,
            constraints,
            new_indexes: BTreeSet::new(),
        }
    }

    /// Takes the name that the statement gives a constraint, if any. Call it before generating names.
    pub fn reserve(&mut self, new: &NewConstraint) -> Result<(), Error> {
        let Some(name) = &new.name else {
            return Ok(());
        };
        let exists = |kind| {
            let name = name.clone();
            Err(Error::AlreadyExists { kind, name })
        };
        if !self.constraints.insert(name.clone()) {
            return exists("constraint");
        }
        if matches!(new.rule, NewRule::Unique(_)) {
            if self.is_index(name) {
                return exists("index");
            }
            self.new_indexes.insert(name.clone());
        }
        Ok(())
    }

    /// Returns the name of a CHECK constraint or a foreign key.
    pub fn of_rule(&mut self, new: &NewConstraint, rule: &ConstraintRule) -> String {
        let (columns, label) = match (&new.rule, rule.columns()) {
            (NewRule::ForeignKey(key), _) => (key.columns.clone(), "fkey"),
            (_, column @ [_]) => (self.column_names(column), "check"),
            _ => (Vec::new(), "check"),
        };
        let generate = || self.first_free(&columns, label, |name| self.constraints.contains(name));
        let name = new.name.clone().unwrap_or_else(generate);
        self.constraints.insert(name.clone());
        name
    }

    /// Returns the name of a UNIQUE constraint and its index.
    pub fn of_unique(&mut self, new: &NewConstraint, columns: &[String]) -> String {
        let is_taken = |name: &str| self.constraints.contains(name) || self.is_index(name);
        let generate = || self.first_free(columns, "key", is_taken);
        let name = new.name.clone().unwrap_or_else(generate);
        self.constraints.insert(name.clone());
        self.new_indexes.insert(name.clone());
        name
    }

    /// Returns the name of an automatic index. It does not end in `_idx`, because migrations that were written for
    /// PostgreSQL often create an index with that name themselves.
    pub fn of_index(&mut self, columns: &[String], label: &str) -> String {
        let name = self.first_free(columns, label, |name| self.is_index(name));
        self.new_indexes.insert(name.clone());
        name
    }

    pub fn column_names(&self, ids: &[ColumnId]) -> Vec<String> {
        let columns = ids.iter().filter_map(|id| self.def.column(*id));
        columns.map(|column| column.name.clone()).collect()
    }

    fn is_index(&self, name: &str) -> bool {
        let namespace = &self.def.id.namespace;
        let is_stored = self
            .catalog
            .index(namespace, name)
            .is_some_and(|(table, index)| {
                // The statement may have dropped the constraint from its copy of the table.
                table.def.id != self.def.id
                    || index.origin != IndexOrigin::UniqueConstraint
                    || self.indexes.iter().any(|own| own.number == index.number)
            });
        self.new_indexes.contains(name) || is_stored
    }

    /// Appends 1, 2, … to the label while the name is taken.
    fn first_free(
        &self,
        columns: &[String],
        label: &str,
        is_taken: impl Fn(&str) -> bool,
    ) -> String {
        let table = &self.def.id.name;
        let (mut name, mut number) = (default_name(table, columns, label), 0);
        while is_taken(&name) {
            number += 1;
            name = default_name(table, columns, &format!("{label}{number}"));
        }
        name
    }
}
