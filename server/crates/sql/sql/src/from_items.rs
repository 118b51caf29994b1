//! Reads and builds the items of a FROM clause. Outside the parser and the binders, code uses these functions instead of
//! sqlparser's nodes.

use std::ops::{ControlFlow, Range};

use sqlparser::ast::{
    Expr, FunctionArg, Ident, JoinConstraint, JoinOperator as J, ObjectName, Query, Select,
    TableAlias, TableFactor, TableFunctionArgs, TableWithJoins, VisitorMut,
};

use crate::query_shape::{JoinKind, plain_join};

/// A table, a view, a CTE or a function call in FROM.
#[derive(Clone, Copy)]
pub struct NamedItem<'a> {
    pub name: &'a ObjectName,
    pub alias: Option<&'a TableAlias>,
    /// `None` unless the item is a call.
    pub arguments: Option<&'a [FunctionArg]>,
    pub with_ordinality: bool,
}

impl<'a> NamedItem<'a> {
    #[must_use]
    pub fn of(item: &'a TableFactor) -> Option<Self> {
        let (name, alias, arguments, with_ordinality) = match item {
            TableFactor::Table {
                name,
                alias,
                args,
                with_ordinality,
                ..
            } => (
                name,
                alias,
                args.as_ref().map(|call| &call.args[..]),
                with_ordinality,
            ),
            TableFactor::Function {
                name,
                alias,
                args,
                with_ordinality,
                ..
            } => (name, alias, Some(&args[..]), with_ordinality),
            _ => return None,
        };
        Some(Self {
            name,
            alias: alias.as_ref(),
            arguments,
            with_ordinality: *with_ordinality,
        })
    }

    /// Like [`of`](Self::of), but returns `None` for a call.
    #[must_use]
    pub fn relation(item: &'a TableFactor) -> Option<Self> {
        Self::of(item).filter(|named| named.arguments.is_none())
    }

    /// Returns the names that qualify the item's columns.
    #[must_use]
    pub fn qualifier(self) -> Vec<Ident> {
        match self.alias {
            Some(alias) => vec![alias.name.clone()],
            None => Vec::from_iter(
                self.name
                    .0
                    .iter()
                    .filter_map(|part| part.as_ident().cloned()),
            ),
        }
    }
}

/// Returns the items in source order. A join in parentheses is one item.
pub fn items(select: &Select) -> impl Iterator<Item = &TableFactor> {
    select.from.iter().flat_map(items_of_tree)
}

fn items_of_tree(tree: &TableWithJoins) -> impl Iterator<Item = &TableFactor> {
    std::iter::once(&tree.relation).chain(tree.joins.iter().map(|join| &join.relation))
}

#[must_use]
pub const fn join_constraint(operator: &J) -> Option<&JoinConstraint> {
    match operator {
        J::Join(own)
        | J::Inner(own)
        | J::FullOuter(own)
        | J::Left(own)
        | J::LeftOuter(own)
        | J::LeftSemi(own)
        | J::LeftAnti(own)
        | J::Right(own)
        | J::RightOuter(own)
        | J::RightSemi(own)
        | J::RightAnti(own) => Some(own),
        _ => None,
    }
}

/// Returns whether the constraint of any join, including those in parentheses, satisfies `is_wanted`.
pub fn has_join(from: &[TableWithJoins], is_wanted: &impl Fn(&JoinConstraint) -> bool) -> bool {
    let mut joins = from.iter().flat_map(|tree| &tree.joins);
    joins.any(|join| join_constraint(&join.join_operator).is_some_and(is_wanted))
        || from.iter().flat_map(items_of_tree).any(|item| match item {
            TableFactor::NestedJoin {
                table_with_joins, ..
            } => has_join(std::slice::from_ref(&**table_with_joins), is_wanted),
            _ => false,
        })
}

/// Returns whether there is a USING or NATURAL join.
#[must_use]
pub fn joins_by_name(select: &Select) -> bool {
    has_join(&select.from, &|own| {
        matches!(own, JoinConstraint::Using(_) | JoinConstraint::Natural)
    })
}

/// Returns each condition after ON with the positions of the [`items`] that it can read. Returns `None` unless all joins are
/// inner joins with ON or cross joins.
#[must_use]
pub fn inner_join_conditions(select: &Select) -> Option<Vec<(&Expr, Range<usize>)>> {
    let (mut conditions, mut first) = (Vec::new(), 0);
    for tree in &select.from {
        for (index, join) in tree.joins.iter().enumerate() {
            let (_, on) = plain_join(join).filter(|(kind, _)| *kind == JoinKind::Inner)?;
            conditions.extend(on.map(|on| (on, first..first + index + 2)));
        }
        first += 1 + tree.joins.len();
    }
    Some(conditions)
}

#[must_use]
pub const fn alias(name: Ident) -> TableAlias {
    TableAlias {
        explicit: true,
        name,
        columns: Vec::new(),
        at: None,
    }
}

#[must_use]
pub const fn subquery(subquery: Box<Query>, alias: TableAlias, lateral: bool) -> TableFactor {
    TableFactor::Derived {
        lateral,
        subquery,
        alias: Some(alias),
        sample: None,
    }
}

/// Returns a FROM clause that has one item.
#[must_use]
pub fn only(relation: TableFactor) -> Vec<TableWithJoins> {
    vec![TableWithJoins {
        relation,
        joins: Vec::new(),
    }]
}

/// The name, the alias and the arguments of a table or a call.
type TableParts<'a> = (
    &'a mut ObjectName,
    &'a mut Option<TableAlias>,
    &'a mut Option<TableFunctionArgs>,
);

pub const fn table_parts(item: &mut TableFactor) -> Option<TableParts<'_>> {
    match item {
        TableFactor::Table {
            name, alias, args, ..
        } => Some((name, alias, args)),
        _ => None,
    }
}

/// Gives an alias to every subquery in FROM that has none.
pub fn name_subqueries(query: &mut Query) {
    struct Names(usize);
    impl VisitorMut for Names {
        type Break = ();
        fn post_visit_table_factor(&mut self, item: &mut TableFactor) -> ControlFlow<()> {
            if let TableFactor::Derived { alias: own, .. } = item
                && own.is_none()
            {
                self.0 += 1;
                *own = Some(alias(Ident::new(format!("_subquery_{}", self.0))));
            }
            ControlFlow::Continue(())
        }
    }
    let _ = crate::walk::visit_mut(query, &mut Names(0));
}
