//! Splits a statement whose WITH clause contains writes into statements that run one after another.
//!
//! Each write is replaced by a query on the rows that it returns. The later parts then need only an ordinary WITH clause.

use std::ops::ControlFlow;

use sqlparser::ast::{self, Cte, Expr, Query, SetExpr, With};

use super::{convert, convert_query};
use crate::error::Error;
use crate::parse::parse_query;
use crate::query_allowlist::check_cte;
use crate::statement::{CteWrites, Statement};
use crate::token_reader::fold;
use crate::tokenize::standard_syntax::volatile_function;
use crate::walk;

/// The maximum number of writes in one WITH clause. Each write gets a copy of the CTEs before it.
const WRITES_MAX: usize = 8;

pub(super) fn has_cte_writes(query: &Query) -> bool {
    let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
    ctes.any(is_write)
}

fn is_write(cte: &Cte) -> bool {
    matches!(
        *cte.query.body,
        SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_)
    )
}

/// Converts `main`, whose WITH clause has been taken out as `with`.
pub(super) fn convert_cte_writes(mut with: With, mut main: Box<Query>) -> Result<Statement, Error> {
    let mut ctes = std::mem::take(&mut with.cte_tables).into_iter();
    let scope = |with: &With| (!with.cte_tables.is_empty()).then(|| with.clone());
    let mut parts = Vec::new();
    while let Some(mut cte) = ctes.next() {
        if !is_write(&cte) {
            check_not_volatile(&cte)?;
            with.cte_tables.push(cte);
            continue;
        }
        Error::check_count(parts.len() + 1, WRITES_MAX, "writes in one WITH clause")?;
        check_cte(&cte)?;
        let returned = format!("SELECT * FROM {}._{}", CteWrites::NAMESPACE, parts.len());
        let query = std::mem::replace(&mut cte.query, parse_query(&returned)?);
        let write = convert_write(scope(&with), *query)?;
        if !write.returning().is_empty() {
            with.cte_tables.push(cte);
        } else {
            let name = fold(&cte.alias.name);
            check_unread(&name, &main)?;
            let mut later = ctes.as_slice().iter();
            later.try_for_each(|later| check_unread(&name, later))?;
        }
        parts.push(write);
    }
    main.with = scope(&with);
    parts.push(convert_query(main)?);
    Ok(Statement::CteWrites(CteWrites { parts }))
}

fn convert_write(with: Option<With>, query: Query) -> Result<Statement, Error> {
    match *query.body {
        SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write)
            if query.with.is_none() =>
        {
            convert(with, write)
        }
        _ => Err(Error::unsupported_with_hint(
            "a second WITH before a write inside WITH",
            "move its queries into the outer WITH clause",
        )),
    }
}

/// Fails if `tree` refers to the CTE `name`, which is a write without RETURNING.
fn check_unread(name: &str, tree: &impl ast::Visit) -> Result<(), Error> {
    let found = walk::relations(tree, |relation| match relation.0.as_slice() {
        [only] if only.as_ident().is_some_and(|ident| fold(ident) == name) => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    if found.is_break() {
        return Err(Error::invalid(format!(
            "the WITH query `{name}` has no RETURNING clause"
        )));
    }
    Ok(())
}

/// Rejects a query that would return other values to each write that reads it.
fn check_not_volatile(cte: &Cte) -> Result<(), Error> {
    let found = walk::expressions(cte, |expr| {
        let Expr::Function(function) = expr else {
            return ControlFlow::Continue(());
        };
        let name = function.name.0.last().and_then(|part| part.as_ident());
        let volatile = name.and_then(|name| volatile_function(&name.value));
        volatile.map_or(ControlFlow::Continue(()), ControlFlow::Break)
    });
    found.break_value().map_or(Ok(()), |name| {
        Err(Error::unsupported_with_hint(
            format!("`{name}` in a query of a WITH clause that also has writes"),
            "call the function in an INSERT, and pass its values on with RETURNING",
        ))
    })
}
