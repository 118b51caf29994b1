//! Compiles a policy's condition to row filters and membership checks that are combined with AND and OR, and rejects any
//! other form.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use kalam_link_core::UserId;
use kalam_model::{
    ColumnId, Condition, Conjunction, MemberOperator, RowFilter, SqlVersion, TableDef, Timestamp,
};
use sqlparser::ast::{Expr, Ident};

use crate::row_filter::AliasedTable;
use crate::terms::Term;
use kalam_sql::Error;
use kalam_sql::statement::TableRef;
use kalam_sql::walk;
use kalam_sql::{canonical, check_round_trip};

/// The maximum size of a condition, which is stored with every version of its table.
const CONDITION_BYTES_MAX: usize = 8 << 10;

/// The maximum number of subqueries in one condition. Each costs a lookup when the user's permissions are not cached.
const MEMBERSHIPS_MAX: usize = 16;

/// The same limit for a condition that includes functions or the policies of other tables.
const EXPANDED_MEMBERSHIPS_MAX: usize = 64;

/// The treatment of a subquery that does not start from the user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scans {
    Rejected,
    Allowed,
}

/// The context for compiling the conditions of a table's policies. `E` is the error type of `find_table`.
pub struct ConditionContext<'a, E> {
    pub table: &'a TableDef,
    /// The version that the condition was written for, which is only recorded.
    pub sql_version: SqlVersion,
    /// Stand-ins for CURRENT_USER() and NOW() during type checking.
    pub user: &'a UserId,
    pub now: Timestamp,
    pub find_table: &'a dyn Fn(&TableRef) -> Result<TableDef, E>,
    /// Returns whether the primary key or an index of a table begins with a column.
    pub is_indexed: &'a dyn Fn(&TableDef, ColumnId) -> bool,
}

/// The operations that a condition applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConditionUse {
    /// The USING clause of a policy FOR SELECT or ALL.
    Reads,
    WritesOnly,
}

/// Converts the expression after USING or WITH CHECK to its stored form.
pub fn compile_condition<E: From<Error>>(
    written: &Expr,
    usage: ConditionUse,
    context: &ConditionContext<'_, E>,
) -> Result<Condition, E> {
    Error::check_count(
        canonical(written).len(),
        CONDITION_BYTES_MAX,
        "bytes in a condition",
    )?;
    let (mut expr, is_read) = (written.clone(), usage == ConditionUse::Reads);
    let mut compiler = Compiler::new(context);
    let mut root = compiler.root(&expr, Ors::InFilters)?;
    let needs_format_9 = !root.has_basic_form() || (is_read && !root.is_key_only(context.table));
    if needs_format_9 && is_read {
        root = Compiler::new(context).root(&expr, Ors::AsAlternatives)?;
    }
    let _: ControlFlow<()> = walk::expressions_mut(&mut expr, |part| {
        if let Some(qualified) = compiler
            .outer_columns
            .remove(&std::ptr::from_mut(part).addr())
        {
            *part = Expr::CompoundIdentifier(qualified);
        }
        ControlFlow::Continue(())
    });
    if needs_format_9 {
        check_round_trip(&expr)?;
    }
    let condition = Condition {
        sql: canonical(&expr),
        root,
        needs_format_9,
        sql_version: context.sql_version,
        closed_table: None,
    };
    Ok(check_time(condition, usage)?)
}

/// Like [`compile_condition`]. `expanded` is `written` with the bodies of its functions and the policies of its tables.
pub fn compile_expanded<E: From<Error>>(
    written: &Expr,
    expanded: &Expr,
    usage: ConditionUse,
    scans: Scans,
    context: &ConditionContext<'_, E>,
) -> Result<Condition, E> {
    let sql = canonical(written);
    Error::check_count(sql.len(), CONDITION_BYTES_MAX, "bytes in a condition")?;
    check_round_trip(written)?;
    let mut compiler = Compiler {
        scans,
        checks_max: EXPANDED_MEMBERSHIPS_MAX,
        ..Compiler::new(context)
    };
    let ors = match usage {
        ConditionUse::Reads => Ors::AsAlternatives,
        ConditionUse::WritesOnly => Ors::InFilters,
    };
    let mut expanded = expanded.clone();
    crate::single_row::rewrite(&mut expanded, context)?;
    let condition = Condition {
        sql,
        root: compiler.root(&expanded, ors)?,
        needs_format_9: true,
        sql_version: context.sql_version,
        closed_table: None,
    };
    Ok(check_time(condition, usage)?)
}

fn check_time(condition: Condition, usage: ConditionUse) -> Result<Condition, Error> {
    if usage == ConditionUse::Reads && condition.uses_time() {
        return Err(Error::invalid_with_hint(
            "the time cannot be part of USING in a policy FOR SELECT or ALL, because live queries would not notice when rows expire",
            "use the time in policies for INSERT, UPDATE and DELETE, and have a service update or delete expired rows",
        ));
    }
    Ok(condition)
}

/// The state of compiling one condition.
pub(crate) struct Compiler<'a, E> {
    pub context: &'a ConditionContext<'a, E>,
    /// The number of membership checks so far.
    pub checks: usize,
    pub checks_max: usize,
    pub scans: Scans,
    /// The qualified form of each unqualified reference to an outer column, by the address of its expression. A column
    /// that is later added to the subquery's table would otherwise change the meaning of the text.
    pub outer_columns: BTreeMap<usize, Vec<Ident>>,
}

/// The place of a conjunction within the condition.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub own: AliasedTable<'a>,
    /// The table of the enclosing query, if the conjunction is part of a subquery.
    pub outer: Option<AliasedTable<'a>>,
    /// Whether the conjunction is within an odd number of negated checks.
    pub is_negated: bool,
    pub ors: Ors,
}

/// The treatment of an OR that has no subquery.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ors {
    InFilters,
    /// Each operand can then use its own index.
    AsAlternatives,
}

impl<'a, E: From<Error>> Compiler<'a, E> {
    const fn new(context: &'a ConditionContext<'a, E>) -> Self {
        Self {
            context,
            checks: 0,
            checks_max: MEMBERSHIPS_MAX,
            scans: Scans::Rejected,
            outer_columns: BTreeMap::new(),
        }
    }

    fn root(&mut self, condition: &Expr, ors: Ors) -> Result<Conjunction, E> {
        let scope = Scope {
            own: AliasedTable {
                table: self.context.table,
                alias: None,
            },
            outer: None,
            is_negated: false,
            ors,
        };
        self.conjunction(&Term::of(condition).conjuncts(), scope)
    }

    /// Compiles terms that must all be true.
    pub fn conjunction(&mut self, terms: &[Term<'_>], scope: Scope<'_>) -> Result<Conjunction, E> {
        let (mut compiled, mut plain) = (Conjunction::default(), Vec::new());
        for &term in terms {
            let (operands, has_subquery) = (term.disjuncts(), term.has_subquery());
            let is_split = has_subquery || scope.ors == Ors::AsAlternatives;
            if operands.len() > 1 && is_split {
                let mut either = Vec::with_capacity(operands.len());
                for operand in operands {
                    either.push(self.conjunction(&operand.conjuncts(), scope)?);
                }
                compiled.alternatives.push(either);
            } else if has_subquery {
                let checks = self.memberships(term, scope)?;
                // The subquery is the union of these checks' subqueries: a row must be in one of them, or in none.
                if checks.len() > 1 && checks[0].operator == MemberOperator::Exists {
                    let either = checks.into_iter().map(|check| Conjunction {
                        memberships: vec![check],
                        ..Conjunction::default()
                    });
                    compiled.alternatives.push(either.collect());
                } else {
                    compiled.memberships.extend(checks);
                }
            } else {
                plain.push(term);
            }
        }
        compiled.filter = self.filter(&plain, scope)?;
        Ok(compiled)
    }

    fn filter(&self, terms: &[Term<'_>], scope: Scope<'_>) -> Result<Option<RowFilter>, Error> {
        let context = self.context;
        let filter = (scope.own).filter(terms, context.user, context.now, context.sql_version);
        filter.map_err(|error| self.explained(error, scope))
    }

    /// Replaces "column not found" if a subquery uses an outer column in an unsupported way.
    pub fn explained(&self, error: Error, scope: Scope<'_>) -> Error {
        let (Error::UnknownColumn { column }, Some(outer)) = (&error, scope.outer) else {
            return error;
        };
        let name = column.rsplit('.').next().unwrap_or_default();
        let has_column = |table: &TableDef| table.column_index(name).is_some();
        if !has_column(outer.table) && !has_column(self.context.table) {
            return error;
        }
        Error::invalid_with_hint(
            format!("this use of `{column}` in a subquery cannot be part of a policy"),
            "a subquery can compare a column of the directly enclosing table with one of its own columns, using = and AND",
        )
    }
}
