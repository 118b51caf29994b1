//! Compiles the calls of aggregate functions. The result of each becomes a computed column.

use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnType, DeclaredType, Field, OrderColumn};
use kalam_sql::ColumnScope;
use kalam_sql::expr_tree::{
    Node, Origin, ResolvedOperand, SqlType, Ty, TypedNode, compile_operand, folded_parts,
    simple_call,
};
use sqlparser::ast::{self, SelectItem, SetExpr};

use super::expressions::{BoundValue, unwritten};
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
        let position = self.current.block.add_column();
        let result = Node::Column(position);
        let (mut call, value) = self.allowing(Calls::None, |this| {
            match (syntax.function, syntax.argument) {
                (Aggregate::ArrayAgg, Some(ast::Expr::Array(array))) if is_result => {
                    this.nested_array_call(syntax, &array.elem, result)
                }
                _ => this.aggregate_call(syntax, result),
            }
        })?;
        call.is_result = is_result;
        self.has_client_values |=
            is_result && (value.node.ty == Ty::Array(DataType::Bytes) || !call.elements.is_empty());
        let block = &mut self.current.block;
        // An aggregate that reads only the columns of an outer query belongs to that query.
        let is_own = |node: &Node| matches!(node, Node::Column(_) | Node::Seq);
        if block.captures.len() > captures
            && !call.inputs().any(|id| block.root(*id).contains(&is_own))
        {
            return None;
        }
        block
            .grouping
            .get_or_insert_default()
            .aggregates
            .push((call, position));
        Some(value)
    }

    /// Compiles the arguments and the clauses of an aggregate, and its value. `result` is the node that reads what it accumulates.
    pub(super) fn aggregate_call(
        &mut self,
        syntax: &AggregateSyntax<'_>,
        result: Node,
    ) -> Option<(AggregateCall, BoundValue)> {
        use Aggregate as A;
        let argument = self.argument(syntax)?;
        let (block, own) = (&mut self.current.block, &argument.sql_type);
        (!syntax.is_distinct || syntax.function == A::Count || own.has_one_form()).then_some(())?;
        let mut value = BoundValue::new(result, syntax.function.result_type(own)?);
        let input = match (syntax.function, own, value.node.ty) {
            (A::Count, ..) if syntax.is_distinct => block.group_key(&argument)?,
            (A::Avg, _, average @ Ty::Known(DataType::Decimal { .. })) => {
                block.cast(argument.id, average)?
            }
            (A::Min | A::Max, SqlType::Enum(of), _) => {
                let position = TypedNode {
                    ty: Ty::Known(DataType::BigInt),
                    ..value.node
                };
                value.node = SqlType::label_at(of, position, &unwritten()).ok()?;
                block.sort_key(&argument, &unwritten())?
            }
            (A::JsonObjectAgg { is_jsonb: true }, ..) => {
                value = to_jsonb(value)?;
                argument.id
            }
            (A::ArrayAgg, SqlType::Stored(element @ (DataType::Uuid | DataType::Json), _), _) => {
                let declared = argument
                    .column
                    .as_ref()
                    .and_then(|own| own.declared.clone());
                value.column = Some(array_column(ColumnType {
                    declared,
                    ..(*element).into()
                }));
                argument.id
            }
            _ => argument.id,
        };
        let mut call = self.with_clauses(syntax, input)?;
        if syntax.is_distinct && syntax.function.depends_on_order() {
            // As in PostgreSQL, the distinct values are sorted, and nothing else can sort them.
            let is_argument = |term: &ast::OrderByExpr| Some(&term.expr) == syntax.argument;
            syntax.order_by.iter().all(is_argument).then_some(())?;
            call.order.push(OrderColumn::ascending(call.order.len()));
            call.order_values
                .push(self.current.block.sort_key(&argument, &unwritten())?);
        }
        Some((call, value))
    }

    /// Compiles the value that each row contributes.
    fn argument(&mut self, syntax: &AggregateSyntax<'_>) -> Option<Operand> {
        if let Some(name) = syntax.row {
            let name = folded_parts(name).ok()?;
            let mut row = self.current.names.row_of(&name, &unwritten())?;
            if syntax.function == Aggregate::JsonAgg("to_jsonb") {
                row = to_jsonb(row)?;
            }
            return Some(self.current.block.add_operand(row));
        }
        let Some(argument) = syntax.argument else {
            let boolean = SqlType::computed(DataType::Boolean, Origin::Plain);
            let counted = BoundValue::new(Node::Constant(Value::Boolean(true)), boolean);
            return Some(self.current.block.add_operand(counted));
        };
        match syntax.function {
            Aggregate::JsonAgg(conversion) => self.value(&call(conversion, vec![argument.clone()])),
            Aggregate::JsonObjectAgg { .. } => {
                let member = vec![argument.clone(), syntax.second_argument?.clone()];
                self.value(&call("json_build_object", member))
            }
            Aggregate::Count if let Some(row) = self.current.names.whole_row(argument) => {
                Some(self.current.block.add_operand(row))
            }
            Aggregate::ArrayAgg => self.element(argument),
            _ => self.value(argument),
        }
    }

    /// Compiles an element of `array_agg`. As in `ARRAY[…]`, a decimal that is computed from literals becomes a DOUBLE.
    fn element(&mut self, ast: &ast::Expr) -> Option<Operand> {
        let mut value = self.value(ast)?;
        if value.sql_type.is_literal_decimal() {
            value.sql_type = SqlType::computed(DataType::Double, Origin::Plain);
            value.id = self.current.block.cast(value.id, value.sql_type.ty())?;
        }
        // The array would not record that its strings are JSON.
        (value.sql_type != SqlType::JsonText).then_some(value)
    }

    /// Compiles `array_agg(ARRAY[…])`, whose elements must all have one type.
    fn nested_array_call(
        &mut self,
        syntax: &AggregateSyntax<'_>,
        written: &[ast::Expr],
        result: Node,
    ) -> Option<(AggregateCall, BoundValue)> {
        let elements = written.iter().map(|element| self.element(element));
        let elements = elements.collect::<Option<Vec<_>>>()?;
        let first = elements.first().filter(|_| !syntax.is_distinct)?;
        let (mut call, ty) = (self.with_clauses(syntax, first.id)?, first.sql_type.ty());
        let id = |element: &Operand| (element.sql_type.ty() == ty).then_some(element.id);
        call.elements = elements.iter().map(id).collect::<Option<_>>()?;
        let inner = match ty {
            Ty::Known(DataType::Uuid | DataType::Json) => DeclaredType::array_of(DataType::Text),
            Ty::Known(element) if first.sql_type.is_sortable() => DeclaredType::array_of(element),
            _ => return None,
        };
        let value = BoundValue {
            column: Some(array_column(ColumnType::declared(DataType::Json, inner))),
            ..BoundValue::new(result, SqlType::Array(DataType::Json, None))
        };
        Some((call, value))
    }

    fn with_clauses(
        &mut self,
        syntax: &AggregateSyntax<'_>,
        argument: ExprId,
    ) -> Option<AggregateCall> {
        let mut separator = None;
        if let (Aggregate::StringAgg, Some(text)) = (syntax.function, syntax.second_argument) {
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
            is_result: false,
            separator,
            is_distinct: syntax.is_distinct,
            order,
            order_values,
            filter: (syntax.filter).map_or(Some(Vec::new()), |filter| self.condition(filter))?,
        })
    }
}

fn call(function: &str, arguments: Vec<ast::Expr>) -> ast::Expr {
    ast::Expr::Function(kalam_sql::call(ast::Ident::new(function).into(), arguments))
}

fn to_jsonb(json: BoundValue) -> Option<BoundValue> {
    let operand = [ResolvedOperand {
        ast: unwritten(),
        value: json.node,
        sql_type: json.sql_type,
    }];
    let converted = call("to_jsonb", vec![unwritten()]);
    let converted = compile_operand(&converted, &ColumnScope::Resolved(&operand)).ok()?;
    Some(BoundValue::new(converted.root.node, converted.sql_type))
}

fn array_column(element: ColumnType) -> Field {
    Field {
        declared: Some(DeclaredType::array_of(element)),
        ..Field::new("", DataType::Json, 0)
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
                    .and_then(|first| selected_aggregate(first))
                    .is_some_and(Aggregate::returns_json)
        }),
        _ => false,
    }
}

/// Returns the aggregate that an expression calls, also as the only column of a subquery.
pub(super) fn selected_aggregate(expr: &ast::Expr) -> Option<Aggregate> {
    match expr {
        ast::Expr::Nested(inner) => selected_aggregate(inner),
        ast::Expr::Subquery(query) if let SetExpr::Select(select) = &*query.body => {
            match &select.projection[..] {
                [SelectItem::UnnamedExpr(only) | SelectItem::ExprWithAlias { expr: only, .. }] => {
                    selected_aggregate(only)
                }
                _ => None,
            }
        }
        _ => AggregateSyntax::of(expr).map(|call| call.function),
    }
}
