//! Compiles function calls, including those that SQL writes with keywords, such as `EXTRACT(year FROM day)`.

use kalam_functions::result_types::is_integer;
use kalam_functions::routine_results;
use kalam_link_core::{DataType, Decimal, Value};
use sqlparser::ast::{self, BinaryOperator};

use super::arrays::array_as_json;
use super::compile::{
    Compiler, cast_to, constant, needs_planner, numeric_literal, unsigned_number,
};
use super::operand_types::Purpose;
use super::origin::Origin;
use super::session_zone::{before_cast, resolve_call};
use super::shared_call::{SharedCall, json_row};
use super::{Arithmetic, Node, OnFailure, Ty, TypedNode};
use crate::error::Error;
use crate::functions::enums::{compares_citext, is_caseless};
use crate::functions::syntax::{
    is_bytea_argument, plain_call, rewritten_call, string_literal, without_parentheses,
};
use crate::functions::time_zones::Zone;
use crate::functions::{self, Kind, named, routine_arguments};
use crate::scalar_functions::{Function, simple_call};
use crate::vector_distance::metric_of_function;

impl Compiler<'_> {
    pub(super) fn function(
        &mut self,
        function: &ast::Function,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let Some((name, arguments)) =
            simple_call(function).filter(|_| rewritten_call(ast).is_none())
        else {
            return self.special_call(ast);
        };
        if let (Some(metric), &[left, right]) = (metric_of_function(&name), &arguments[..]) {
            return self.distance(metric, [left, right], ast);
        }
        if matches!(&*name, "greatest" | "least")
            && self.first_enum(arguments.iter().copied()).is_some()
        {
            return Err(needs_planner(ast));
        }
        if let [text, other, ..] = arguments[..]
            && compares_citext(&name)
            && self.is_citext(text)
            && !string_literal(other).is_some_and(is_caseless)
        {
            return Err(needs_planner(ast));
        }
        if let ("length", [vector]) = (name.as_str(), &arguments[..])
            && self.is_tsvector(vector)
        {
            return self.shared_call(&functions::tsearch::LENGTH, &arguments, ast);
        }
        if let ("mod", &[left, right]) = (name.as_str(), &arguments[..]) {
            let operator = (Arithmetic::Remainder, &BinaryOperator::Modulo);
            return self.arithmetic(operator, [left, right], ast);
        }
        let is_rounded_cast = matches!(&*name, "round" | "trunc")
            && (arguments.first())
                .is_some_and(|first| matches!(without_parentheses(first), ast::Expr::Cast { .. }));
        self.rounded_places = is_rounded_cast.then(|| {
            (arguments.get(1))
                .and_then(|places| unsigned_number(without_parentheses(places))?.parse().ok())
                .unwrap_or(0)
        });
        if let Some(compiled) = self.aliased_call(&name, &arguments, ast) {
            return compiled;
        }
        match Function::find(&name).or_else(|| Function::find_extended(&name, arguments.len())) {
            Some(function) if function.accepts_argument_count(arguments.len()) => {
                self.call(function, &arguments, ast)
            }
            Some(_) => Err(Error::ArgumentCount {
                function: name,
                given: arguments.len(),
            }),
            None => {
                let function = functions::find(&name).ok_or_else(|| needs_planner(ast))?;
                self.shared_call(function, &arguments, ast)
            }
        }
    }

    /// Compiles the calls that stand for a cast or for a function of the row evaluator.
    fn aliased_call(
        &mut self,
        name: &str,
        arguments: &[&ast::Expr],
        ast: &ast::Expr,
    ) -> Option<Result<TypedNode, Error>> {
        let cast = |value, target| cast_to(value, target, OnFailure::Error, ast);
        Some(match (name, arguments) {
            ("float8", [number]) => self.expr(number).and_then(|number| {
                self.origin = Origin::Declared;
                cast(number, DataType::Double)
            }),
            ("current_date" | "current_time", []) if Zone::of_session().is_some() => {
                let is_date = name == "current_date";
                let target = if is_date {
                    DataType::Date
                } else {
                    DataType::Time
                };
                (self.call(Function::Now, &[], ast))
                    .and_then(|now| cast(now, DataType::DateTime))
                    .and_then(|now| before_cast(now, target, ast))
                    .and_then(|local| cast(local, target))
            }
            ("current_time", []) => {
                (self.call(Function::Now, &[], ast)).and_then(|now| cast(now, DataType::Time))
            }
            ("clock_timestamp", []) => self.call(Function::Clock, &[], ast),
            ("gen_random_bytes", [_]) => self.call(Function::RandomBytes, arguments, ast),
            ("random", []) => self.call(Function::Random, &[], ast),
            (routine_results::LOOKUP, [_, _]) => self.call(Function::RoutineResult, arguments, ast),
            _ => return None,
        })
    }

    /// Compiles special syntax that stands for a function call.
    pub(super) fn special_call(&mut self, ast: &ast::Expr) -> Result<TypedNode, Error> {
        let (name, arguments) = plain_call(ast).ok_or_else(|| needs_planner(ast))?;
        let arguments: Vec<&ast::Expr> = arguments.iter().map(|argument| &**argument).collect();
        self.shared_call(named(name), &arguments, ast)
    }

    /// Compiles a call of a function that is part of the row evaluator.
    pub(super) fn call(
        &mut self,
        function: Function,
        arguments: &[&ast::Expr],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let purpose = match function {
            Function::Concat => Purpose::Text,
            _ if function.common_type().is_some() => Purpose::Choice,
            _ => Purpose::ExactResult,
        };
        let (mut arguments, origins) = self.operands_with_origins(arguments, purpose)?;
        // `nullif` of a FLOAT compares with 64 bits, and returns the FLOAT.
        let is_float =
            function == Function::NullIf && arguments[0].ty == Ty::Known(DataType::Float);
        match function {
            Function::NullIf if is_float && arguments[1].exceeds_float() => {
                arguments[1] = cast_to(
                    arguments[1].clone(),
                    DataType::Double,
                    OnFailure::Error,
                    ast,
                )?;
            }
            Function::NullIf => widen_floats("nullif", &mut arguments, ast)?,
            Function::Abs => arguments[0].type_null(DataType::Double),
            _ => {}
        }
        if arguments.iter().any(TypedNode::is_interval)
            && let Some(choice) = functions::INTERVAL_CHOICES
                .iter()
                .find(|own| Function::find(own.name()) == Some(function))
        {
            return self.shared(choice, arguments, ast);
        }
        self.uses.volatile |= function.is_volatile();
        self.uses.user |= function == Function::CurrentUser;
        if matches!(function, Function::Now | Function::Clock) {
            self.origin = Origin::Instant;
        }
        let types: Vec<Ty> = arguments.iter().map(|argument| argument.ty).collect();
        let (arguments, ty) = match (function.common_type(), function.result_type(&types)) {
            (Some(common), _) => self.unify_choices(arguments, &origins, common, ast)?,
            (None, Some(ty)) => (arguments, ty),
            (None, None) if function == Function::Concat => {
                return self.shared(named("concat"), arguments, ast);
            }
            (None, None) if function == Function::Length => {
                return self.shared(named("octet_length"), arguments, ast);
            }
            (None, None) => return Err(needs_planner(ast)),
        };
        if origins.contains(&Some(Origin::Json))
            && let ast::Expr::Function(call) = ast
            && let Some(choice) =
                simple_call(call).and_then(|(name, _)| functions::json_choice(&name))
            && types.iter().all(|ty| ty.may_be_text())
        {
            return SharedCall::new(choice).with_arguments(arguments, ast);
        }
        let node = Node::Call {
            function,
            arguments,
        };
        if is_float && ty != Ty::Known(DataType::Float) {
            return cast_to(
                TypedNode { node, ty },
                DataType::Float,
                OnFailure::Error,
                ast,
            );
        }
        Ok(TypedNode { node, ty })
    }

    /// Compiles the arguments of a shared function, and then its call.
    pub(super) fn shared_call(
        &mut self,
        mut function: &'static functions::Function,
        written: &[&ast::Expr],
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        let mut arguments = Vec::with_capacity(written.len() + 1);
        for (index, argument) in written.iter().enumerate() {
            let (mut value, origin) =
                self.with_origin(|this| this.argument(function, index, argument))?;
            if origin == Origin::Instant && function.needs_time_zone() {
                value = cast_to(value, DataType::DateTime, OnFailure::Error, ast)?;
            }
            if origin == Origin::Unconstrained && function.name() == routine_arguments::NAME {
                value = self.shared(&functions::casts::NUMERIC_TO_TEXT, vec![value], ast)?;
            }
            if index == 0 && functions::is_rounding(function.name()) {
                value = without_noise(value, origin, ast)?;
            }
            if index == 0 {
                function = for_origin(function, (&value, argument), origin);
            }
            arguments.push(value);
        }
        widen_floats(function.name(), &mut arguments, ast)?;
        if let ("round" | "trunc", [number, ..]) = (function.name(), written) {
            let is_exact = as_written_decimal(&mut arguments[0], number)
                || !matches!(self.origin, Origin::Declared | Origin::Unconstrained);
            if is_exact && written.len() == 1 && function.name() == "round" {
                // With a number of places, ties are rounded away from zero.
                arguments.push(constant(Value::BigInt(0)));
            }
        }
        let has_date = arguments.last().map(|own| own.ty) == Some(Ty::Known(DataType::Date));
        let call = self.shared(function, arguments, ast)?;
        if functions::is_fractional_in_postgres(function.name())
            && call.ty.known().is_some_and(is_integer)
        {
            self.origin = Origin::Extracted;
        }
        match function.name() {
            "to_timestamp" => self.origin = Origin::Instant,
            "date_trunc" if has_date => self.origin = Origin::Instant,
            "timezone" => self.origin = Origin::Plain,
            _ => {}
        }
        Ok(call)
    }

    /// Builds the call of a shared function from compiled arguments.
    pub(super) fn shared(
        &mut self,
        function: &'static functions::Function,
        mut arguments: Vec<TypedNode>,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        if let Some(call) = resolve_call(function.name(), &mut arguments, ast)? {
            return Ok(call);
        }
        if matches!(function.name(), "concat" | "concat_ws") {
            for bytes in arguments
                .iter_mut()
                .filter(|own| own.ty == Ty::Known(DataType::Bytes))
            {
                *bytes = cast_to(bytes.clone(), DataType::Text, OnFailure::Error, ast)?;
            }
        }
        self.uses.unstorable |= !function.is_storable();
        if !function.is_portable() {
            self.uses.unportable = Some(function.name());
        }
        SharedCall::new(function).with_arguments(arguments, ast)
    }

    /// Compiles the argument at `index`. A list or a whole row becomes JSON, where the function takes one.
    pub(super) fn argument(
        &mut self,
        function: &functions::Function,
        index: usize,
        ast: &ast::Expr,
    ) -> Result<TypedNode, Error> {
        match (function.parameter(index), ast) {
            (Some(Kind::Path), ast::Expr::Array(list)) => {
                let items = list.elem.iter().map(|item| self.expr(item));
                let items = items.collect::<Result<_, _>>()?;
                self.shared(named("json_build_array"), items, ast)
            }
            (Some(kind), _)
                if (kind == Kind::Path
                    || (kind == Kind::Any && function.name().contains("json")))
                    && self.elements_of(ast).is_some() =>
            {
                self.any_operand(ast).map(array_as_json)
            }
            (Some(Kind::Printable), _) => self.printed(ast),
            (Some(Kind::Any), _) if function.name() == "format" => self.printed(ast),
            (Some(Kind::Any), ast::Expr::Identifier(name)) if function.takes_rows() => {
                match self.whole_row(name) {
                    Some(columns) => json_row(columns.into_iter(), ast),
                    None => self.operand(ast),
                }
            }
            (Some(Kind::Bytes), _) if is_bytea_argument(function.name(), ast) => {
                self.shared_call(named("bytea"), &[ast], ast)
            }
            (Some(Kind::Any), _) if function.name() != "date_trunc" => {
                self.operand_keeping_json(ast)
            }
            _ if function.name() == functions::tsearch::TO_VECTOR => self.operand_keeping_json(ast),
            _ => self.operand(ast),
        }
    }
}

/// Prepares a number for rounding, if it is a DOUBLE that stands for a decimal.
pub(super) fn without_noise(
    number: TypedNode,
    origin: Origin,
    ast: &ast::Expr,
) -> Result<TypedNode, Error> {
    if number.ty != Ty::Known(DataType::Double) || origin >= Origin::Declared {
        return Ok(number);
    }
    SharedCall::new(&functions::REMOVE_NOISE).with_arguments(vec![number], ast)
}

fn widen_floats(name: &str, arguments: &mut [TypedNode], ast: &ast::Expr) -> Result<(), Error> {
    let types = Vec::from_iter(arguments.iter().map(|argument| argument.ty.known()));
    if functions::widens_floats(name, &types) {
        for argument in arguments {
            *argument = cast_to(argument.clone(), DataType::Double, OnFailure::Error, ast)?;
        }
    }
    Ok(())
}

/// Returns the variant of a function for the type that its first argument has in PostgreSQL.
fn for_origin(
    function: &'static functions::Function,
    (value, ast): (&TypedNode, &ast::Expr),
    origin: Origin,
) -> &'static functions::Function {
    let is_float = matches!(value.ty, Ty::Known(DataType::Float | DataType::Double));
    match function.name() {
        "to_hex" if origin == Origin::Plain || value.ty == Ty::Unknown => &functions::INT_TO_HEX,
        "to_char" if is_float && origin == Origin::Declared && numeric_literal(ast).is_none() => {
            &functions::to_char::FLOAT_TO_CHAR
        }
        _ => function,
    }
}

/// Treats a parameter or a literal with an exponent as the decimal that the client wrote. Returns whether it is one.
fn as_written_decimal(number: &mut TypedNode, ast: &ast::Expr) -> bool {
    match number.node {
        Node::Parameter { index, .. } => number.node = Node::NumberParameter(index),
        Node::Constant(Value::Double(float)) if numeric_literal(ast).is_some() => {
            let Ok(exact) = Decimal::from_double(float) else {
                return false;
            };
            *number = constant(Value::Decimal(exact));
        }
        _ => return false,
    }
    true
}
