//! Orders the tables of an inner join, so that a key or an index leads to the rows of each table. There are no
//! statistics, so the written order decides between tables that are equally easy to reach.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use sqlparser::ast::{self, BinaryOperator};

use super::PlainTable;
use super::names::{BlockNames, Lookup, reference};
use crate::walk;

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

/// Returns the indexes of the visible sources in join order. They must all be tables.
pub(super) fn join_order<'q>(
    names: &BlockNames<'_>,
    conjuncts: impl Iterator<Item = &'q ast::Expr>,
) -> Vec<usize> {
    if names.visible.len() < 2 {
        return names.visible.clone().collect();
    }
    let equalities = Vec::from_iter(conjuncts.flat_map(|conjunct| equalities(names, conjunct)));
    let mut order = Vec::new();
    loop {
        let reach = |table: usize| {
            let is_known = |column: usize| {
                (equalities.iter()).any(|equality| {
                    (equality.table, equality.column) == (table, column)
                        && equality.needs.iter().all(|other| order.contains(other))
                })
            };
            (names.sources[table].table).map(|table| best_reach(table, is_known))
        };
        let remaining = names.visible.clone().filter(|table| !order.contains(table));
        match remaining.min_by_key(|table| Reverse(reach(*table))) {
            Some(next) => order.push(next),
            None => return order,
        }
    }
}

fn equalities(names: &BlockNames<'_>, conjunct: &ast::Expr) -> Vec<Equality> {
    let find = |expr: &ast::Expr| match names.find(&reference(expr)?) {
        Lookup::Column(table, column) => Some((table, column)),
        _ => None,
    };
    let equality = |side: &ast::Expr, value: Option<&ast::Expr>| {
        let ((table, column), mut needs) = (find(side)?, Vec::new());
        if let Some(value) = value {
            let _ = walk::expressions(value, |part| {
                needs.extend(find(part).map(|(other, _)| other));
                ControlFlow::<()>::Continue(())
            });
        }
        Some(Equality {
            table,
            column,
            needs,
        })
    };
    let found = match conjunct {
        ast::Expr::BinaryOp {
            left,
            op: BinaryOperator::Eq,
            right,
        } => [equality(left, Some(right)), equality(right, Some(left))],
        ast::Expr::InList { expr, negated, .. } | ast::Expr::InSubquery { expr, negated, .. }
            if !negated =>
        {
            [equality(expr, None), None]
        }
        _ => [None, None],
    };
    found.into_iter().flatten().collect()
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
