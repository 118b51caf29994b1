//! Traverses syntax trees. Use these functions instead of sqlparser's own.
//!
//! sqlparser compiles its whole traversal again for each visitor type, which adds more than half a megabyte to the binary
//! every time. These functions erase the visitor's type, so that all visitors share one traversal.
#![expect(clippy::disallowed_methods, reason = "this module wraps them")]

use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, GroupByExpr, Ident, ObjectName, OrderBy, OrderByExpr, Query, Select, Statement,
    TableFactor, ValueWithSpan, Visit, VisitMut, Visitor, VisitorMut,
};

/// Passes every node of a tree to `visitor`, until it breaks.
pub fn visit<V: Visitor>(tree: &impl Visit, visitor: &mut V) -> ControlFlow<V::Break> {
    let mut typed = Typed {
        visitor,
        flow: ControlFlow::Continue(()),
    };
    let visitor: &mut dyn Visitor<Break = ()> = &mut typed;
    let _ = tree.visit(&mut Erased { visitor });
    typed.flow
}

/// Like [`visit`], for a visitor that changes the tree.
pub fn visit_mut<V: VisitorMut>(
    tree: &mut impl VisitMut,
    visitor: &mut V,
) -> ControlFlow<V::Break> {
    let mut typed = Typed {
        visitor,
        flow: ControlFlow::Continue(()),
    };
    let visitor: &mut dyn VisitorMut<Break = ()> = &mut typed;
    let _ = tree.visit(&mut Erased { visitor });
    typed.flow
}

/// Visits each expression before its operands.
pub fn expressions<B>(
    tree: &impl Visit,
    each: impl FnMut(&Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit(tree, &mut Expressions(each))
}

/// Returns whether any expression in a tree satisfies `test`.
pub fn any_expression(tree: &impl Visit, test: impl Fn(&Expr) -> bool) -> bool {
    let stop = |expr: &Expr| match test(expr) {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    };
    expressions(tree, stop).is_break()
}

/// Visits each expression after its operands.
pub fn expressions_mut<B>(
    tree: &mut impl VisitMut,
    each: impl FnMut(&mut Expr) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit_mut(tree, &mut Expressions(each))
}

/// Visits the name of each table or view.
pub fn relations<B>(
    tree: &impl Visit,
    each: impl FnMut(&ObjectName) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit(tree, &mut Relations(each))
}

/// Like [`relations`], for a function that changes the names.
pub fn relations_mut<B>(
    tree: &mut impl VisitMut,
    each: impl FnMut(&mut ObjectName) -> ControlFlow<B>,
) -> ControlFlow<B> {
    visit_mut(tree, &mut Relations(each))
}

/// The only visitor type that sqlparser sees.
struct Erased<'a, V: ?Sized> {
    visitor: &'a mut V,
}

/// An adapter that stores the value with which a visitor breaks, so that the value's type can be erased too.
struct Typed<'a, V, B> {
    visitor: &'a mut V,
    flow: ControlFlow<B>,
}

/// Implements both visitor traits for both adapters. It must be given every method of the traits.
macro_rules! forward {
    ($($method:ident: $node:ty),+) => {
        forward!(Visitor; $($method: &$node),+);
        forward!(VisitorMut; $($method: &mut $node),+);
    };
    ($trait:ident; $($method:ident: $node:ty),+) => {
        #[warn(clippy::missing_trait_methods)]
        impl<V: $trait + ?Sized> $trait for Erased<'_, V> {
            type Break = V::Break;
            $(fn $method(&mut self, node: $node) -> ControlFlow<V::Break> {
                self.visitor.$method(node)
            })+
        }

        impl<V: $trait> $trait for Typed<'_, V, V::Break> {
            type Break = ();
            $(fn $method(&mut self, node: $node) -> ControlFlow<()> {
                self.visitor.$method(node).map_break(|value| self.flow = ControlFlow::Break(value))
            })+
        }
    };
}

forward!(
    pre_visit_query: Query, post_visit_query: Query,
    pre_visit_select: Select, post_visit_select: Select,
    pre_visit_relation: ObjectName, post_visit_relation: ObjectName,
    pre_visit_table_factor: TableFactor, post_visit_table_factor: TableFactor,
    pre_visit_order_by: OrderBy, post_visit_order_by: OrderBy,
    pre_visit_order_by_expr: OrderByExpr, post_visit_order_by_expr: OrderByExpr,
    pre_visit_group_by: GroupByExpr, post_visit_group_by: GroupByExpr,
    pre_visit_ident: Ident, post_visit_ident: Ident,
    pre_visit_expr: Expr, post_visit_expr: Expr,
    pre_visit_statement: Statement, post_visit_statement: Statement,
    pre_visit_value: ValueWithSpan, post_visit_value: ValueWithSpan
);

/// A visitor that passes each expression to a function.
struct Expressions<F>(F);

impl<B, F: FnMut(&Expr) -> ControlFlow<B>> Visitor for Expressions<F> {
    type Break = B;

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

impl<B, F: FnMut(&mut Expr) -> ControlFlow<B>> VisitorMut for Expressions<F> {
    type Break = B;

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<B> {
        self.0(expr)
    }
}

/// A visitor that passes each relation name to a function.
struct Relations<F>(F);

impl<B, F: FnMut(&ObjectName) -> ControlFlow<B>> Visitor for Relations<F> {
    type Break = B;

    fn pre_visit_relation(&mut self, relation: &ObjectName) -> ControlFlow<B> {
        self.0(relation)
    }
}

impl<B, F: FnMut(&mut ObjectName) -> ControlFlow<B>> VisitorMut for Relations<F> {
    type Break = B;

    fn post_visit_relation(&mut self, relation: &mut ObjectName) -> ControlFlow<B> {
        self.0(relation)
    }
}
