//! Compiles the calls of aggregate functions. The result of each becomes a computed column.

use kalam_functions::result_types::is_integer;
use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnType, DeclaredType, Field};
use kalam_sql::expr_tree::{Node, Origin, SqlType, simple_call};
use sqlparser::ast::{self, SelectItem, SetExpr};

use super::expressions::BoundValue;
use super::select_list::{few, order_column};
use super::{Calls, Compiler, Operand};
use crate::aggregate::{Aggregate, AggregateSyntax};
use crate::{AggregateCall, ExprId};

impl Compiler<'_, '_> {
    /// Compiles a call without OVER.
    pub(super) fn aggregate(&mut self, syntax: &AggregateSyntax<'_>) -> Option<BoundValue> {
        (self.current.allowed_calls >= Calls::Aggregates).then_some(())?;
        let captures = self.current.block.captures.len();
        let is_result = std::mem::take(&mut self.current.is_at_result_column);
        let (call, sql_type, column) =
            self.allowing(Calls::None, |this| match syntax.function {
                Aggregate::ArrayAgg => this.array_call(Some(syntax).filter(|_| is_result)?),
                _ => this
                    .aggregate_call(syntax)
                    .map(|(call, sql_type)| (call, sql_type, None)),
            })?;
        let block = &mut self.current.block;
        // An aggregate that reads only the columns of an outer query belongs to that query.
        let is_own = |node: &Node| matches!(node, Node::Column(_) | Node::Seq);
        if block.captures.len() > captures
            && !call.inputs().any(|id| block.root(*id).contains(&is_own))
        {
            return None;
        }
        let position = block.add_column();
        block
            .grouping
            .get_or_insert_default()
            .aggregates
            .push((call, position));
        Some(BoundValue {
            column,
            ..BoundValue::new(Node::Column(position), sql_type)
        })
    }

    /// Compiles the argument and the clauses of any aggregate but `array_agg`. Also returns the result type.
    pub(super) fn aggregate_call(
        &mut self,
        syntax: &AggregateSyntax<'_>,
    ) -> Option<(AggregateCall, SqlType)> {
        let argument = match (syntax.argument, syntax.function) {
            (None, _) => {
                let boolean = SqlType::computed(DataType::Boolean, Origin::Plain);
                let counted = BoundValue::new(Node::Constant(Value::Boolean(true)), boolean);
                self.current.block.add_operand(counted)
            }
            (Some(argument), Aggregate::JsonAgg(conversion)) => {
                let call =
                    kalam_sql::call(ast::Ident::new(conversion).into(), vec![argument.clone()]);
                self.value(&ast::Expr::Function(call))?
            }
            (Some(argument), Aggregate::Count)
                if let Some(row) = self.current.names.whole_row(argument) =>
            {
                self.current.block.add_operand(row)
            }
            (Some(argument), _) => self.value(argument)?,
        };
        let own = &argument.sql_type;
        (!syntax.is_distinct || own.is_groupable()).then_some(())?;
        Some((
            self.with_clauses(syntax, argument.id)?,
            syntax.function.result_type(own)?,
        ))
    }

    /// Compiles `array_agg`, whose argument may be `ARRAY[…]`. Also returns its type and its result column.
    fn array_call(
        &mut self,
        syntax: &AggregateSyntax<'_>,
    ) -> Option<(AggregateCall, SqlType, Option<Field>)> {
        let (written, is_nested) = match syntax.argument? {
            ast::Expr::Array(array) => (&array.elem[..], true),
            only => (std::slice::from_ref(only), false),
        };
        let elements = written.iter().map(|element| self.array_element(element));
        let elements = elements.collect::<Option<Vec<_>>>()?;
        let (first, data_type) = elements.first()?;
        let mut call = self.with_clauses(syntax, first.id)?;
        let mut declared = DeclaredType::array_of(*data_type);
        if is_nested {
            let id =
                |(element, own): &(Operand, DataType)| (own == data_type).then_some(element.id);
            call.elements = elements.iter().map(id).collect::<Option<_>>()?;
            declared = DeclaredType::array_of(ColumnType::declared(DataType::Json, declared));
        }
        self.has_client_values = true;
        let field = Field {
            declared: Some(declared),
            ..Field::new("", DataType::Json, 0)
        };
        Some((
            call,
            syntax.function.result_type(&first.sql_type)?,
            Some(field),
        ))
    }

    /// Compiles an element that certainly has the same type in the planner, and returns it with that type.
    fn array_element(&mut self, element: &ast::Expr) -> Option<(Operand, DataType)> {
        let value = self.value(element)?;
        let data_type = match value.sql_type {
            SqlType::Char | SqlType::Enum(_) => DataType::Text,
            SqlType::Stored(own @ (DataType::Text | DataType::Bytes), _) => own,
            SqlType::Stored(own, _) if is_integer(own) && value.column.is_some() => own,
            _ => return None,
        };
        Some((value, data_type))
    }

    fn with_clauses(
        &mut self,
        syntax: &AggregateSyntax<'_>,
        argument: ExprId,
    ) -> Option<AggregateCall> {
        let mut separator = None;
        if let Some(text) = syntax.separator {
            let id = self.value(text)?.id;
            let root = self.current.block.root(id);

            separator =
                Some((root.ty.known() == Some(DataType::Text) && !root.reads_row()).then_some(id)?);
        }
        let (mut order, mut order_values) = (Vec::new(), Vec::new());
        for term in few(syntax.order_by)? {
            order.push(order_column(term, order.len())?);
            let value = self.term_value(&term.expr)?;
            order_values.push(self.current.block.sort_key(&value, &term.expr)?);
        }
        Some(AggregateCall {
            function: syntax.function,
            argument,
            elements: Vec::new(),
            separator,
            is_distinct: syntax.is_distinct,
            order,
            order_values,
            filter: (syntax.filter).map_or(Some(Vec::new()), |filter| self.condition(filter))?,
        })
    }
}

/// Returns whether an expression has the form `coalesce(json_agg(…), …)`, also with the aggregate in a subquery.
pub(super) fn is_json_aggregate_or_default(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => is_json_aggregate_or_default(inner),
        ast::Expr::Function(function) => simple_call(function).is_some_and(|(name, arguments)| {
            name == "coalesce"
                && arguments
                    .first()
                    .is_some_and(|first| is_json_aggregate(first))
        }),
        _ => false,
    }
}

fn is_json_aggregate(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => is_json_aggregate(inner),
        ast::Expr::Subquery(query) if let SetExpr::Select(select) = &*query.body => {
            matches!(&select.projection[..], [SelectItem::UnnamedExpr(only) | SelectItem::ExprWithAlias { expr: only, .. }]
                if is_json_aggregate(only))
        }
        _ => AggregateSyntax::of(expr)
            .is_some_and(|call| matches!(call.function, Aggregate::JsonAgg(_))),
    }
}
