//! Compiles the calls of aggregate functions. The result of each becomes a computed column.

use kalam_functions::result_types::is_integer;
use kalam_link_core::{DataType, Value};
use kalam_sql::expr_tree::{Node, Ty, TypedNode, constant, simple_call};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, SelectItem, SetExpr};

use super::select_list::{TERMS_MAX, order_column};
use super::{Compiler, Operand};
use crate::aggregate::{Aggregate, AggregateSyntax};
use crate::{AggregateCall, ExprId};

impl Compiler<'_, '_> {
    /// Returns the node that reads an aggregate's result, and whether that is a computed number.
    pub(super) fn aggregate(&mut self, syntax: &AggregateSyntax<'_>) -> Option<(TypedNode, bool)> {
        use Aggregate as A;
        std::mem::take(&mut self.current.allows_aggregates).then_some(())?;
        let captures = self.current.block.captures.len();
        let is_result = std::mem::take(&mut self.current.is_at_result_column);
        let (argument, elements) = match syntax.function {
            A::ArrayAgg => self.array_argument(syntax.argument.filter(|_| is_result)?)?,
            _ => (self.aggregate_argument(syntax)?, Vec::new()),
        };
        if matches!(syntax.function, A::Min | A::Max)
            && self.current.block.exprs[argument.id.0].enum_type.is_some()
        {
            return None;
        }
        let mut call = self.aggregate_call(syntax, argument)?;
        call.elements = elements;
        let data_type = syntax.function.result_type(argument.data_type)?;
        let is_simple = matches!(syntax.function, A::Count | A::Min | A::Max)
            || (syntax.function == A::Sum && data_type != DataType::Double);
        if !is_simple || syntax.is_distinct || syntax.filter.is_some() {
            self.beyond_simple()?;
        }
        self.current.allows_aggregates = true;
        let block = &mut self.current.block;
        // An aggregate that reads only the columns of an outer query belongs to that query.
        let is_own = |node: &Node| matches!(node, Node::Column(_) | Node::Seq);
        if block.captures.len() > captures
            && !call.inputs().any(|id| block.root(*id).contains(&is_own))
        {
            return None;
        }
        call.position = block.add_column();
        let result = TypedNode {
            node: Node::Column(call.position),
            ty: Ty::Known(data_type),
        };
        block.grouping.get_or_insert_default().aggregates.push(call);
        let is_computed_number = match syntax.function {
            A::Min | A::Max => argument.is_computed_number,
            A::Sum | A::Avg => true,
            A::Count | A::BoolAnd | A::BoolOr | A::StringAgg | A::JsonAgg(_) | A::ArrayAgg => false,
        };
        Some((result, is_computed_number))
    }

    /// Compiles the argument of `array_agg`. For `ARRAY[…]`, returns its first element and all its elements.
    fn array_argument(&mut self, argument: &ast::Expr) -> Option<(Operand, Vec<ExprId>)> {
        let ast::Expr::Array(array) = argument else {
            return Some((self.array_element(argument)?, Vec::new()));
        };
        let elements = array.elem.iter().map(|element| self.array_element(element));
        let elements = elements.collect::<Option<Vec<_>>>()?;
        let first = *elements.first()?;
        let id = |element: &Operand| (element.data_type == first.data_type).then_some(element.id);
        Some((first, elements.iter().map(id).collect::<Option<_>>()?))
    }

    /// Compiles an element that certainly has the same type in the planner.
    fn array_element(&mut self, element: &ast::Expr) -> Option<Operand> {
        let value = self.value(element)?;
        let is_certain = matches!(value.data_type, DataType::Text | DataType::Bytes)
            || (self.current.block.root(value.id).is_column()
                && is_integer(value.data_type)
                && !value.is_computed_number);
        (is_certain && value.is_storable()).then_some(value)
    }

    fn aggregate_argument(&mut self, syntax: &AggregateSyntax<'_>) -> Option<Operand> {
        let value = match (syntax.argument, syntax.function) {
            (None, _) => Operand {
                id: (self.current.block).add_expr(constant(Value::Boolean(true)), None),
                data_type: DataType::Boolean,
                holds_json: false,
                is_interval: false,
                is_computed_number: false,
            },
            (Some(argument), Aggregate::JsonAgg(conversion)) => {
                self.value(&call(conversion, argument))?
            }
            (Some(argument), _) => {
                // The planner rejects two aggregates that differ only in a cast.
                if matches!(argument, ast::Expr::Cast { .. }) {
                    self.beyond_simple()?;
                }
                self.value(argument)?
            }
        };
        (value.is_storable() && (!syntax.is_distinct || value.is_groupable())).then_some(value)
    }

    /// Compiles the clauses of a call. Its position is not known yet.
    fn aggregate_call(
        &mut self,
        syntax: &AggregateSyntax<'_>,
        argument: Operand,
    ) -> Option<AggregateCall> {
        let mut separator = None;
        if let Some(text) = syntax.separator {
            let Operand { id, data_type, .. } = self.value(text)?;
            // The planner supports only a constant.
            let is_supported =
                data_type == DataType::Text && !self.current.block.root(id).reads_row();
            separator = Some(is_supported.then_some(id)?);
        }
        let (mut order, mut order_values) = (Vec::new(), Vec::new());
        for term in Some(syntax.order_by).filter(|terms| terms.len() <= TERMS_MAX)? {
            order.push(order_column(term, order.len())?);
            let value = self
                .term_value(&term.expr)
                .filter(|own| own.is_sortable())?;
            order_values.push(self.sort_key(value.id, &term.expr)?);
        }
        Some(AggregateCall {
            function: syntax.function,
            argument: argument.id,
            elements: Vec::new(),
            separator,
            is_distinct: syntax.is_distinct,
            order,
            order_values,
            filter: (syntax.filter).map_or(Some(Vec::new()), |filter| self.condition(filter))?,
            position: 0,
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

fn call(name: &str, argument: &ast::Expr) -> ast::Expr {
    ast::Expr::Function(ast::Function {
        name: vec![ast::Ident::new(name)].into(),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(ast::FunctionArgumentList {
            duplicate_treatment: None,
            args: vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(
                argument.clone(),
            ))],
            clauses: Vec::new(),
        }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}
