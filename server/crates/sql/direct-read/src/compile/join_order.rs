//! Orders the tables of an inner join, so that a key or an index leads to the rows of each table. There are no
//! statistics, so the written order decides between tables that are equally easy to reach.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use kalam_sql::expr_tree::conjuncts;
use kalam_sql::{fold, walk};
use sqlparser::ast::{self, BinaryOperator, SelectItem};

use super::PlainTable;
use super::names::{BlockNames, Lookup, reference};

/// The maximum number of listed columns that a block passes to a source. Each is compared with each output.
const LISTED_COLUMNS_MAX: usize = 16;

/// A condition that lists the values of a column, once the rows of some other tables are known.
struct Equality {
    table: usize,
    column: usize,
    needs: Vec<usize>,
}

/// The best way to find the rows of a table.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    Scan,
    Range,
    Key,
}

/// Returns the indexes of the visible sources in join order. They must all be tables. The enclosing block lists the values
/// of the columns that `listed` refers to.
pub(super) fn join_order<'q>(
    names: &BlockNames<'_>,
    conjuncts: impl Iterator<Item = &'q ast::Expr>,
    listed: &[Vec<String>],
) -> Vec<usize> {
    if names.visible.len() < 2 {
        return names.visible.clone().collect();
    }
    let passed = listed.iter().filter_map(|name| equality(names, name, None));
    let mut equalities = equalities(names, conjuncts);
    equalities.extend(passed);
    let mut order = Vec::new();
    loop {
        let remaining = names.visible.clone().filter(|table| !order.contains(table));
        match remaining.min_by_key(|table| Reverse(reach(names, &equalities, *table, &order))) {
            Some(next) => order.push(next),
            None => return order,
        }
    }
}

/// Returns whether the condition in `on` gives the whole key of each table after the first, and the first need not be
/// scanned to its end. Such a join can follow the order of the first table's index.
pub(super) fn is_good_as_written(
    names: &BlockNames<'_>,
    on: &[Option<&ast::Expr>],
    filter: Option<&ast::Expr>,
    is_limited: bool,
) -> bool {
    let reach_by = |condition: Option<&ast::Expr>, table: usize| {
        let equalities = equalities(names, condition.into_iter().flat_map(conjuncts));
        reach(names, &equalities, table, &Vec::from_iter(0..table))
    };
    on.len() < 2
        || (1..on.len()).all(|table| reach_by(on[table], table) == Some(Reach::Key))
            && (is_limited || reach_by(filter, 0) > Some(Reach::Scan))
}

/// Returns the column references in a select list that the outputs with these names stand for.
pub(super) fn listed_in_projection(
    projection: &[SelectItem],
    names: &[String],
) -> Vec<Vec<String>> {
    let column = |name: &String, item: &SelectItem| match item {
        SelectItem::UnnamedExpr(expr) => reference(expr).filter(|parts| parts.last() == Some(name)),
        SelectItem::ExprWithAlias { expr, alias } => {
            reference(expr).filter(|_| fold(alias) == *name)
        }
        _ => None,
    };
    // A name that no item has may belong to a wildcard.
    let resolve = |name: &String| {
        (projection.iter().find_map(|item| column(name, item)))
            .unwrap_or_else(|| vec![name.clone()])
    };
    names.iter().map(resolve).collect()
}

/// Returns the names of a source's columns whose values `filter` or the enclosing block lists.
pub(super) fn listed_columns(
    filter: Option<&ast::Expr>,
    listed: &[Vec<String>],
    qualifier: &[String],
) -> Vec<String> {
    let sides = filter
        .into_iter()
        .flat_map(conjuncts)
        .flat_map(listed_sides);
    let references = sides.filter_map(|(side, _)| reference(side));
    let own = |mut parts: Vec<String>| parts.pop().filter(|_| qualifier.ends_with(&parts));
    let references = references.chain(listed.iter().cloned());
    references
        .filter_map(own)
        .take(LISTED_COLUMNS_MAX)
        .collect()
}

/// Returns the operands whose values a condition lists, each with its value if it has only one.
fn listed_sides(conjunct: &ast::Expr) -> Vec<(&ast::Expr, Option<&ast::Expr>)> {
    match conjunct {
        ast::Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } => vec![(left, Some(right)), (right, Some(left))],
        ast::Expr::InList { expr, negated, .. } | ast::Expr::InSubquery { expr, negated, .. }
            if !negated =>
        {
            vec![(expr, None)]
        }
        _ => Vec::new(),
    }
}

fn equalities<'q>(
    names: &BlockNames<'_>,
    conjuncts: impl Iterator<Item = &'q ast::Expr>,
) -> Vec<Equality> {
    let sides = conjuncts.flat_map(listed_sides);
    sides
        .filter_map(|(side, value)| equality(names, &reference(side)?, value))
        .collect()
}

/// Returns the best way to find the rows of a table, once those of the `joined` tables are known.
fn reach(
    names: &BlockNames<'_>,
    equalities: &[Equality],
    table: usize,
    joined: &[usize],
) -> Option<Reach> {
    let is_known = |column: usize| {
        equalities.iter().any(|equality| {
            (equality.table, equality.column) == (table, column)
                && equality.needs.iter().all(|other| joined.contains(other))
        })
    };
    (names.sources[table].table).map(|table| best_reach(table, is_known))
}

fn equality(
    names: &BlockNames<'_>,
    name: &[String],
    value: Option<&ast::Expr>,
) -> Option<Equality> {
    let find = |name: &[String]| match names.find(name) {
        Lookup::Column(table, column) => {
            Some((table, names.sources[table].columns[column].field.index))
        }
        _ => None,
    };
    let ((table, column), mut needs) = (find(name)?, Vec::new());
    if let Some(value) = value {
        let _ = walk::expressions(value, |part| {
            needs.extend(reference(part).and_then(|name| Some(find(&name)?.0)));
            ControlFlow::<()>::Continue(())
        });
    }
    Some(Equality {
        table,
        column,
        needs,
    })
}

fn best_reach(table: PlainTable<'_>, is_known: impl Fn(usize) -> bool) -> Reach {
    let indexes = table.indexes.iter().filter(|index| index.method.is_btree());
    let mut leading = (table.def.key_indexes().next().into_iter())
        .chain(indexes.filter_map(|index| index.positions(table.def).next()));
    if !leading.any(&is_known) {
        Reach::Scan
    } else if table.def.key_indexes().all(&is_known) {
        Reach::Key
    } else {
        Reach::Range
    }
}
