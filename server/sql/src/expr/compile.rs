//! Compiles an AST into an [`Expr`]: resolves names, checks types and folds constants.

use kalam_link_core::{DataType, Value};
use kalam_model::TableDef;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator};

use super::literal::{self, Sign};
use super::operand_types::{
    Purpose, infer_numeric_parameter, to_comparable, unify_branches, unify_compared,
};
use super::result_types::{arithmetic_type, is_numeric, union_type};
use super::{
    Arithmetic, CaseSensitivity, ColumnScope, Comparison, Expr, Node, OnFailure, Ty, TypedNode,
    Usage,
};
use crate::decimal_arithmetic;
use crate::error::Error;
use crate::eval::Context;
use crate::eval::scan_budget::ScanBudget;
use crate::scalar_functions::{self, Function};
use crate::vector_distance::VectorMetric;

/// The maximum expression depth. Deeper expressions go to the planner, which grows its stack as needed.
const DEPTH_MAX: usize = 96;

/// The qualifier for the row that ON CONFLICT prevented from being inserted.
const EXCLUDED: &str = "excluded";

/// The name of the sequence number column, which every table has.
pub(crate) const SEQ: &str = "_seq";

const SEQ_COLUMN: TypedNode = TypedNode {
    node: Node::Seq,
    ty: Ty::Known(DataType::BigInt),
};

pub(super) fn compile(ast: &ast::Expr, scope: &ColumnScope<'_>) -> Result<Expr, Error> {
    let mut compiler = Compiler {
        scope,
        uses: Usage::default(),
        depth: 0,
    };
    let (root, exact) = match numeric_literal(ast) {
        Some((digits, sign)) => {
            let exact = literal::exact(digits, sign);
            let value = match (literal::number(digits, sign)?, exact) {
                (Some(value), _) => value,
                (None, Some(integer)) => Value::Decimal(integer),
                (None, None) => return Err(needs_planner(ast)),
            };
            (compiler.number(value), exact)
        }
        None => (compiler.expr(ast)?, None),
    };
    Ok(Expr {
        root,
        uses: compiler.uses,
        exact,
    })
}

/// Returns the digits and sign, if the whole expression is a numeric literal.
pub(super) fn numeric_literal(ast: &ast::Expr) -> Option<(&str, Sign)> {
    match ast {
        ast::Expr::Nested(inner) => numeric_literal(inner),
        ast::Expr::Value(ast::ValueWithSpan {
            value: ast::Value::Number(digits, _),
            ..
        }) => Some((digits, Sign::Plus)),
        ast::Expr::UnaryOp { op, expr } => match (op, &**expr) {
            (
                UnaryOperator::Minus,
                ast::Expr::Value(ast::ValueWithSpan {
                    value: ast::Value::Number(digits, _),
                    ..
                }),
            ) => Some((digits, Sign::Minus)),
            (UnaryOperator::Plus, inner) => numeric_literal(inner),
            _ => None,
        },
        _ => None,
    }
}

pub(crate) fn needs_planner(ast: &ast::Expr) -> Error {
    Error::NeedsPlanner(shorten(ast))
}

/// Formats an expression for an error message, truncating it if it is long.
pub(crate) fn shorten(ast: &ast::Expr) -> String {
    const SHOWN_CHARS_MAX: usize = 80;
    let text = ast.to_string();
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}

pub(crate) fn constant(value: Value) -> TypedNode {
    TypedNode {
        ty: Ty::of(&value),
        node: Node::Constant(value),
    }
}

fn boolean(node: Node) -> TypedNode {
    TypedNode {
        node,
        ty: Ty::Known(DataType::Boolean),
    }
}

/// The state of compiling one expression.
pub(super) struct Compiler<'a> {
    scope: &'a ColumnScope<'a>,
    pub(super) uses: Usage,
    depth: usize,
}

impl Compiler<'_> {
    pub(super) fn expr(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::NeedsPlanner(
                "an expression nested this deeply".to_owned(),
            ));
        }
        self.depth += 1;
        let declared_before = self.uses.declared_decimals;
        let compiled = self.expr_inside(ast);
        self.depth -= 1;
        let compiled = compiled?;
        let declares = matches!(compiled.node, Node::Column(_) | Node::Excluded(_))
            || matches!(ast, ast::Expr::Cast { .. } | ast::Expr::TypedString(_));
        match compiled.ty {
            Ty::Known(DataType::Decimal { .. }) => {
                self.uses.declared_decimals += usize::from(declares)
            }
            Ty::Known(_) | Ty::Null => self.uses.declared_decimals = declared_before,
            Ty::Unknown => {}
        }
        Ok(fold(compiled))
    }

    fn number(&mut self, value: Value) -> TypedNode {
        if matches!(value, Value::Decimal(number) if !decimal_arithmetic::fits_double(number)) {
            self.uses.declared_decimals += 1;
        }
        constant(value)
    }

    fn expr_inside(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        match ast {
            E::Nested(inner) => self.expr(inner),
            E::Value(value) => self.value(&value.value, ast),
            E::TypedString(typed) => self.typed_string(typed, ast),
            E::Identifier(name) => self.column(&[name]),
            E::CompoundIdentifier(parts) => self.column(&parts.iter().collect::<Vec<_>>()),
            E::UnaryOp { op, expr } => self.unary(*op, expr, ast),
            E::BinaryOp { left, op, right } => self.binary(left, op, right, ast),
            E::InList {
                expr,
                list,
                negated,
            } => self
                .in_list(expr, list, ast)
                .map(|found| negate_if(*negated, found)),
            E::Between {
                expr,
                negated,
                low,
                high,
            } => self
                .between([expr, low, high], ast)
                .map(|found| negate_if(*negated, found)),
            E::Like {
                negated,
                any: false,
                expr,
                pattern,
                escape_char,
            } => self
                .like(
                    expr,
                    pattern,
                    escape_char.as_ref(),
                    CaseSensitivity::Sensitive,
                    ast,
                )
                .map(|found| negate_if(*negated, found)),
            E::ILike {
                negated,
                any: false,
                expr,
                pattern,
                escape_char,
            } => self
                .like(
                    expr,
                    pattern,
                    escape_char.as_ref(),
                    CaseSensitivity::Insensitive,
                    ast,
                )
                .map(|found| negate_if(*negated, found)),
            E::Cast {
                kind,
                expr,
                data_type,
                array: false,
                format: None,
            } => self.cast(kind, expr, data_type, ast),
            E::Case {
                operand,
                conditions,
                else_result,
                ..
            } => self.case(operand.as_deref(), conditions, else_result.as_deref(), ast),
            E::Function(function) => self.function(function, ast),
            _ => self.is_test(ast),
        }
    }

    /// Compiles the `IS …` tests, which never return NULL.
    fn is_test(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        use ast::Expr as E;
        match ast {
            E::IsNull(inner) => self.is_null(inner),
            E::IsNotNull(inner) => self.is_null(inner).map(negate),
            E::IsTrue(inner) => self.is(inner, Some(true), ast),
            E::IsNotTrue(inner) => self.is(inner, Some(true), ast).map(negate),
            E::IsFalse(inner) => self.is(inner, Some(false), ast),
            E::IsNotFalse(inner) => self.is(inner, Some(false), ast).map(negate),
            E::IsUnknown(inner) => self.is(inner, None, ast),
            E::IsNotUnknown(inner) => self.is(inner, None, ast).map(negate),
            E::IsDistinctFrom(left, right) => self.distinct(left, right, ast),
            E::IsNotDistinctFrom(left, right) => self.distinct(left, right, ast).map(negate),
            _ => Err(needs_planner(ast)),
        }
    }

    fn value(&mut self, value: &ast::Value, ast: &ast::Expr) -> Result<TypedNode, Error> {
        match value {
            ast::Value::Number(digits, _) => literal::number(digits, Sign::Plus)?
                .map(|number| self.number(number))
                .ok_or_else(|| needs_planner(ast)),
            ast::Value::Placeholder(text) => {
                self.uses.parameters = true;
                let index = literal::placeholder(text)?;
                Ok(TypedNode {
                    node: Node::Parameter {
                        index,
                        data_type: None,
                    },
                    ty: Ty::Unknown,
                })
            }
            other => literal::other(other).map(constant),
        }
    }

    fn typed_string(
        &mut self,
        typed: &ast::TypedString,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let target = cast_target(&typed.data_type).ok_or_else(|| needs_planner(ast))?;
        cast_to(
            constant(literal::other(&typed.value.value)?),
            target,
            OnFailure::Error,
            ast,
        )
    }

    fn column(&mut self, parts: &[&ast::Ident]) -> Result<TypedNode, Error> {
        let names: Vec<String> = parts.iter().map(|part| crate::fold(part)).collect();
        let unknown = || Error::UnknownColumn {
            column: names.join("."),
        };
        let (name, qualifier) = names.split_last().ok_or_else(unknown)?;
        let (table, alias, has_excluded) = match *self.scope {
            ColumnScope::None => return Err(unknown()),
            ColumnScope::Tables(tables) => {
                self.uses.columns = true;
                return joined_column(tables, qualifier, name).ok_or_else(unknown);
            }
            ColumnScope::Table { table, alias } => (table, alias, false),
            ColumnScope::TableAndExcluded { table, alias } => (table, alias, true),
        };
        self.uses.columns = true;
        if has_excluded && qualifier == [EXCLUDED] {
            let index = table.column_index(name).ok_or_else(unknown)?;
            return Ok(column_of(table, index, Node::Excluded(index)));
        }
        if !qualifies(qualifier, table, alias) {
            return Err(unknown());
        }
        if name == SEQ {
            return Ok(SEQ_COLUMN);
        }
        let index = table.column_index(name).ok_or_else(unknown)?;
        Ok(column_of(table, index, Node::Column(index)))
    }

    fn unary(
        &mut self,
        op: UnaryOperator,
        inner: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        match op {
            UnaryOperator::Not => {
                let input = self.expr(inner)?;
                if !input.ty.may_be_boolean() {
                    return Err(needs_planner(ast));
                }
                Ok(negate(input))
            }
            UnaryOperator::Minus | UnaryOperator::Plus => {
                let sign = if op == UnaryOperator::Minus {
                    Sign::Minus
                } else {
                    Sign::Plus
                };
                if let ast::Expr::Value(ast::ValueWithSpan {
                    value: ast::Value::Number(digits, _),
                    ..
                }) = inner
                {
                    return literal::number(digits, sign)?
                        .map(|number| self.number(number))
                        .ok_or_else(|| needs_planner(ast));
                }
                let input = self.expr(inner)?;
                let numeric = input.ty.known().is_none_or(is_numeric);
                match sign {
                    _ if !numeric => Err(needs_planner(ast)),
                    Sign::Plus => Ok(input),
                    Sign::Minus => Ok(TypedNode {
                        ty: input.ty,
                        node: Node::Negate(Box::new(input)),
                    }),
                }
            }
            _ => Err(needs_planner(ast)),
        }
    }

    fn binary(
        &mut self,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        if let Some(metric) = VectorMetric::of_operator(op) {
            return self.distance(metric, [left, right], ast);
        }
        let arithmetic = match op {
            BinaryOperator::Plus => Arithmetic::Add,
            BinaryOperator::Minus => Arithmetic::Subtract,
            BinaryOperator::Multiply => Arithmetic::Multiply,
            BinaryOperator::Divide => Arithmetic::Divide,
            BinaryOperator::Modulo => Arithmetic::Remainder,
            BinaryOperator::And | BinaryOperator::Or => return self.junction(op, ast),
            BinaryOperator::StringConcat => return self.concat(left, right, ast),
            BinaryOperator::Arrow => return self.call(Function::JsonGet, &[left, right], ast),
            BinaryOperator::LongArrow => {
                return self.call(Function::JsonGetText, &[left, right], ast);
            }
            BinaryOperator::Eq => return self.compare(Comparison::Equal, left, right, ast),
            BinaryOperator::NotEq => return self.compare(Comparison::NotEqual, left, right, ast),
            BinaryOperator::Lt => return self.compare(Comparison::Less, left, right, ast),
            BinaryOperator::LtEq => return self.compare(Comparison::LessOrEqual, left, right, ast),
            BinaryOperator::Gt => return self.compare(Comparison::Greater, left, right, ast),
            BinaryOperator::GtEq => {
                return self.compare(Comparison::GreaterOrEqual, left, right, ast);
            }
            _ => return Err(needs_planner(ast)),
        };
        if let Some(shifted) = self.interval_arithmetic(left, op, right, ast)? {
            return Ok(shifted);
        }
        let purpose = match arithmetic {
            Arithmetic::Divide | Arithmetic::Remainder => Purpose::Division,
            _ => Purpose::ExactResult,
        };
        let [a, b] = self.operand_array([left, right], purpose)?;
        let types = [a.ty, b.ty];
        let operands = [
            infer_numeric_parameter(a, types[1]),
            infer_numeric_parameter(b, types[0]),
        ];
        let ty = arithmetic_type(arithmetic, operands[0].ty, operands[1].ty)
            .ok_or_else(|| needs_planner(ast))?;
        Ok(TypedNode {
            node: Node::Arithmetic {
                operator: arithmetic,
                operands: Box::new(operands),
            },
            ty,
        })
    }

    /// Compiles a chain of AND or OR into a single node, however the parser nested it.
    fn junction(&mut self, op: &BinaryOperator, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let mut pending = vec![ast];
        let mut operands = Vec::new();
        while let Some(next) = pending.pop() {
            match next {
                ast::Expr::BinaryOp {
                    left,
                    op: inner,
                    right,
                } if inner == op => {
                    pending.extend([&**right, &**left]);
                }
                operand => {
                    let operand = self.expr(operand)?;
                    if !operand.ty.may_be_boolean() {
                        return Err(needs_planner(ast));
                    }
                    operands.push(operand);
                }
            }
        }
        Ok(boolean(if *op == BinaryOperator::And {
            Node::And(operands)
        } else {
            Node::Or(operands)
        }))
    }

    fn compare(
        &mut self,
        operator: Comparison,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let operands = self.comparable(left, right, ast)?;
        Ok(boolean(Node::Compare {
            operator,
            operands: Box::new(operands),
        }))
    }

    fn distinct(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        Ok(boolean(Node::IsDistinct(Box::new(
            self.comparable(left, right, ast)?,
        ))))
    }

    fn comparable(
        &mut self,
        left: &ast::Expr,
        right: &ast::Expr,
        ast: &ast::Expr,
    ) -> Result<[TypedNode; 2], Error> {
        let [left, right] = self.operand_array([left, right], Purpose::Comparison)?;
        let (left_type, right_type) = (left.ty.known(), right.ty.known());
        Ok([
            to_comparable(left, right_type, ast)?,
            to_comparable(right, left_type, ast)?,
        ])
    }

    fn is_null(&mut self, inner: &ast::Expr) -> Result<TypedNode, Error> {
        Ok(boolean(Node::IsNull(Box::new(self.expr(inner)?))))
    }

    fn is(
        &mut self,
        inner: &ast::Expr,
        truth: Option<bool>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let input = self.expr(inner)?;
        if !input.ty.may_be_boolean() {
            return Err(needs_planner(ast));
        }
        Ok(boolean(Node::Is {
            input: Box::new(input),
            truth,
        }))
    }

    fn in_list(
        &mut self,
        input: &ast::Expr,
        list: &[ast::Expr],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let written: Vec<_> = std::iter::once(input).chain(list).collect();
        let mut list = self.operands(&written, Purpose::Comparison)?;
        let input = list.remove(0);
        let (mut list, input) = unify_compared(list, input, ast)?;
        list.shrink_to_fit();
        Ok(boolean(Node::InList {
            input: Box::new(input),
            list,
        }))
    }

    fn between(&mut self, operands: [&ast::Expr; 3], ast: &ast::Expr) -> Result<TypedNode, Error> {
        let [input, low, high] = self.operand_array(operands, Purpose::Comparison)?;
        let (bounds, input) = unify_compared(vec![low, high], input, ast)?;
        let [low, high] = <[TypedNode; 2]>::try_from(bounds).map_err(|_| needs_planner(ast))?;
        Ok(boolean(Node::Between(Box::new([input, low, high]))))
    }

    fn like(
        &mut self,
        input: &ast::Expr,
        pattern: &ast::Expr,
        escape: Option<&ast::ValueWithSpan>,
        sensitivity: CaseSensitivity,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        const ESCAPE_DEFAULT: char = '\\';
        let escape = match escape.map(|escape| &escape.value) {
            None => ESCAPE_DEFAULT,
            Some(ast::Value::SingleQuotedString(text)) => {
                let mut characters = text.chars();
                match (characters.next(), characters.next()) {
                    (Some(character), None) => character,
                    _ => return Err(Error::invalid("ESCAPE must be a single character")),
                }
            }
            Some(_) => return Err(needs_planner(ast)),
        };
        let operands = [self.expr(input)?, self.expr(pattern)?];
        if !operands.iter().all(|operand| operand.ty.may_be_text()) {
            return Err(needs_planner(ast));
        }
        Ok(boolean(Node::Like {
            operands: Box::new(operands),
            escape,
            sensitivity,
        }))
    }

    fn cast(
        &mut self,
        kind: &ast::CastKind,
        inner: &ast::Expr,
        data_type: &ast::DataType,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let target = cast_target(data_type).ok_or_else(|| needs_planner(ast))?;
        let on_failure = match kind {
            ast::CastKind::Cast | ast::CastKind::DoubleColon => OnFailure::Error,
            ast::CastKind::TryCast | ast::CastKind::SafeCast => OnFailure::Null,
        };
        cast_to(self.expr(inner)?, target, on_failure, ast)
    }

    fn case(
        &mut self,
        operand: Option<&ast::Expr>,
        conditions: &[ast::CaseWhen],
        otherwise: Option<&ast::Expr>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let declared_before = self.uses.declared_decimals;
        let when_exprs: Vec<_> = operand
            .into_iter()
            .chain(conditions.iter().map(|when| &when.condition))
            .collect();
        let mut whens = self.operands(&when_exprs, Purpose::Comparison)?;
        self.uses.declared_decimals = declared_before;
        let result_exprs: Vec<_> = conditions
            .iter()
            .map(|when| &when.result)
            .chain(otherwise)
            .collect();
        let mut results = self.operands(&result_exprs, Purpose::ExactResult)?;
        results.resize_with(conditions.len() + 1, || constant(Value::Null));
        let operand = match operand {
            None if whens.iter().all(|when| when.ty.may_be_boolean()) => None,
            None => return Err(needs_planner(ast)),
            Some(_) => {
                let operand = whens.remove(0);
                let (unified, operand) = unify_compared(whens, operand, ast)?;
                whens = unified;
                Some(Box::new(operand))
            }
        };
        let (mut results, ty) = unify_branches(results, union_type, ast)?;
        let otherwise = Box::new(results.pop().ok_or_else(|| needs_planner(ast))?);
        let branches = whens.into_iter().zip(results).collect();
        Ok(TypedNode {
            node: Node::Case {
                operand,
                branches,
                otherwise,
            },
            ty,
        })
    }

    fn function(&mut self, function: &ast::Function, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let (name, arguments) =
            scalar_functions::simple_call(function).ok_or_else(|| needs_planner(ast))?;
        if let (Some(metric), &[left, right]) = (VectorMetric::of_function(&name), &arguments[..]) {
            return self.distance(metric, [left, right], ast);
        }
        let function = Function::find(&name).ok_or_else(|| needs_planner(ast))?;
        if !function.accepts_argument_count(arguments.len()) {
            return Err(Error::ArgumentCount {
                function: name,
                given: arguments.len(),
            });
        }
        self.call(function, &arguments, ast)
    }

    fn call(
        &mut self,
        function: Function,
        arguments: &[&ast::Expr],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let arguments = self.operands(arguments, Purpose::ExactResult)?;
        self.uses.volatile |= function.is_volatile();
        self.uses.user |= function == Function::CurrentUser;
        let (arguments, ty) = match function.common_type() {
            Some(common) => unify_branches(arguments, common, ast)?,
            None => {
                let types: Vec<Ty> = arguments.iter().map(|argument| argument.ty).collect();
                let ty = function
                    .result_type(&types)
                    .ok_or_else(|| needs_planner(ast))?;
                (arguments, ty)
            }
        };
        Ok(TypedNode {
            node: Node::Call {
                function,
                arguments,
            },
            ty,
        })
    }
}

/// Returns whether `qualifier` refers to `table`. It may be empty, a table name or alias, or a namespace and table
/// name.
pub(crate) fn qualifies(qualifier: &[String], table: &TableDef, alias: Option<&str>) -> bool {
    match (qualifier, alias) {
        ([], _) => true,
        ([name], Some(alias)) => name == alias,
        ([name], None) => **name == *table.id.name,
        ([namespace, name], None) => {
            namespace == table.id.namespace.as_str() && **name == *table.id.name
        }
        _ => false,
    }
}

/// Resolves a column of a join. Returns `None` if the name is unknown or ambiguous.
fn joined_column(
    tables: &[(&TableDef, Option<&str>)],
    qualifier: &[String],
    name: &str,
) -> Option<TypedNode> {
    let (mut found, mut offset) = (Vec::new(), 0);
    for (table, alias) in tables {
        if qualifies(qualifier, table, *alias) {
            if name == SEQ {
                found.push((offset == 0).then_some(SEQ_COLUMN)?);
            }
            found.extend(
                table
                    .column_index(name)
                    .map(|index| column_of(table, index, Node::Column(offset + index))),
            );
        }
        offset += table.columns.len();
    }
    found.pop().filter(|_| found.is_empty())
}

fn column_of(table: &TableDef, index: usize, node: Node) -> TypedNode {
    TypedNode {
        node,
        ty: Ty::Known(table.columns[index].data_type),
    }
}

fn negate(input: TypedNode) -> TypedNode {
    fold(boolean(Node::Not(Box::new(input))))
}

fn negate_if(negated: bool, input: TypedNode) -> TypedNode {
    if negated { negate(input) } else { input }
}

pub(super) const fn has_text_form(data_type: DataType) -> bool {
    !matches!(data_type, DataType::Bytes | DataType::Embedding(_))
}

pub(super) fn cast_to(
    input: TypedNode,
    target: DataType,
    on_failure: OnFailure,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    if let Ty::Known(own) = input.ty
        && !crate::eval::cast::is_castable(own, target)
    {
        return Err(needs_planner(ast));
    }
    // DataFusion accepts more time formats and nanosecond precision, so leave non-standard constants to it.
    if let Node::Constant(Value::Text(text)) = &input.node
        && crate::eval::cast::is_nonstandard_time(text, target)
    {
        return Err(needs_planner(ast));
    }
    let node = Node::Cast {
        input: Box::new(input),
        target,
        on_failure,
    };
    Ok(fold(TypedNode {
        node,
        ty: Ty::Known(target),
    }))
}

/// Returns the target type of a CAST, or `None` if it is unsupported or has a length limit.
fn cast_target(data_type: &ast::DataType) -> Option<DataType> {
    let written = crate::type_names::column_type(data_type).ok()?;
    written.max_chars.is_none().then_some(written.data_type)
}

/// Folds a node whose children are all constants. A node that fails is left unchanged, so that it fails only for rows
/// that evaluate it.
pub(super) fn fold(typed: TypedNode) -> TypedNode {
    if let Node::Is { input, truth: None } = &typed.node
        && is_never_null(input)
    {
        return constant(Value::Boolean(false));
    }
    if !is_foldable(&typed) {
        return typed;
    }
    let budget = ScanBudget::new(ScanBudget::TINY);
    match typed
        .eval(&super::RowValues::NONE, Context::without_statement(&budget))
        .map(std::borrow::Cow::into_owned)
    {
        Ok(value) => TypedNode {
            node: Node::Constant(value),
            ty: typed.ty,
        },
        Err(_) => typed,
    }
}

/// Returns whether `condition` is never NULL, which lets IS UNKNOWN fold to false.
fn is_never_null(condition: &TypedNode) -> bool {
    match &condition.node {
        Node::IsNull(_) | Node::Is { .. } => true,
        Node::Not(input) => is_never_null(input),
        _ => false,
    }
}

/// Returns whether a node can be folded, because its value is determined by children that are all constants.
pub(super) fn is_foldable(typed: &TypedNode) -> bool {
    // CASE must evaluate its branches lazily, and function calls are either cheap or volatile.
    if matches!(typed.node, Node::Case { .. } | Node::Call { .. }) {
        return false;
    }
    let parts = typed.children();
    !parts.is_empty()
        && parts
            .iter()
            .all(|part| matches!(part.node, Node::Constant(_)))
}
