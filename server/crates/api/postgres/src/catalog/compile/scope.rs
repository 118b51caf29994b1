//! Resolves column names.

use std::{iter, mem};

use kalam_sql::fold;
use sqlparser::ast::{Ident, TableAlias};

use super::{Compiler, Scalar};
use crate::catalog::execute::Slot;
use crate::catalog::execute::select::StagedCalls;
use crate::catalog::{Result, check_limit, reject_if, syntax_error};
use crate::protocol::Error;
use crate::protocol::error::sqlstate;
use crate::protocol::types::Column;

/// The maximum number of columns and column references in a statement, which bounds the time to resolve names.
const COLUMNS_MAX: usize = 5_000;

/// The names and calls of one SELECT.
#[derive(Default)]
pub(super) struct Scope {
    pub columns: Vec<ScopeColumn>,
    /// `None` in the clauses that allow no aggregate, window or set-returning call.
    pub calls: Option<StagedCalls>,
}

/// A column of a FROM item.
#[derive(Clone)]
pub(super) struct ScopeColumn {
    /// The alias or the qualified name of the FROM item. It is empty for the merged column of a USING clause.
    pub table: Vec<String>,
    pub column: Column,
    pub slot: Slot,
    pub position: usize,
    /// True if USING has merged the column, so that only a qualified name refers to it.
    pub is_merged: bool,
}

impl ScopeColumn {
    pub(crate) fn is_in(&self, qualifier: &[String]) -> bool {
        if qualifier.is_empty() {
            !self.is_merged
        } else {
            self.table.ends_with(qualifier)
        }
    }
}

impl Compiler {
    pub(super) fn in_new_scope<T>(
        &mut self,
        compile: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.outer_scopes.push(mem::take(&mut self.scope));
        let result = compile(self);
        self.scope = self.outer_scopes.pop().unwrap_or_default();
        result
    }

    pub(super) fn count_columns(&mut self, count: usize) -> Result<()> {
        self.columns += count;
        check_limit(self.columns, COLUMNS_MAX, "columns")
    }

    pub(super) fn column(&mut self, name: &[String]) -> Result<Scalar> {
        self.count_columns(1)?;
        for scope in iter::once(&self.scope).chain(self.outer_scopes.iter().rev()) {
            if let Some(index) = find(&scope.columns, name)? {
                let found = scope.columns[index].clone();
                return Ok(self.read_column(&found));
            }
        }
        Err(undefined_column(name))
    }

    pub(super) fn read_column(&mut self, found: &ScopeColumn) -> Scalar {
        self.read(found.slot, found.position, found.column.pg_type.clone())
            .named(&found.column.name)
    }
}

/// Returns the index of the only column that has this possibly qualified name.
pub(super) fn find(columns: &[ScopeColumn], parts: &[String]) -> Result<Option<usize>> {
    let Some((name, qualifier)) = parts.split_last() else {
        return Ok(None);
    };
    let is_match = |one: &ScopeColumn| one.column.name == *name && one.is_in(qualifier);
    let mut rest = columns.iter();
    let first = rest.position(is_match);
    if rest.any(is_match) {
        let message = format!("column reference \"{name}\" is ambiguous");
        return Err(Error::new(sqlstate::AMBIGUOUS_COLUMN, message));
    }
    Ok(first)
}

pub(super) fn undefined_column(name: &[String]) -> Error {
    let message = format!("column \"{}\" does not exist", name.join("."));
    Error::new(sqlstate::UNDEFINED_COLUMN, message)
}

/// Applies the column names of an alias.
pub(super) fn rename(columns: &mut [Column], alias: &TableAlias) -> Result<()> {
    reject_if(alias.at.is_some(), "AT")?;
    if alias.columns.len() > columns.len() {
        return Err(syntax_error(format!(
            "too many column names for {}",
            alias.name
        )));
    }
    for (column, new) in columns.iter_mut().zip(&alias.columns) {
        reject_if(new.data_type.is_some(), "a column definition list")?;
        column.name = alias_name(&new.name)?;
    }
    Ok(())
}

pub(super) fn alias_name(alias: &Ident) -> Result<String> {
    reject_if(alias.quote_style == Some('\''), "a string as an alias")?;
    Ok(fold(alias))
}
