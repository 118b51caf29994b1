//! Finds the constructs in a stored expression whose result has changed since the expression was written. `kalam-state` handles
//! each type of affected definition.
//!
//! To correct a result, add a [`SqlVersion`] and an entry in `CONSTRUCTS`. An entry may match too much, but never too little,
//! because an unlisted change can make a policy show more rows. A change from a value to an error needs no entry, because a policy
//! hides a row on which it fails. An expression that now fails on every row needs one, so that its definition is named.

use std::ops::ControlFlow;

use kalam_model::SqlVersion::{self, V2, V3, V4, V5, V6};
use kalam_model::{ColumnDef, DataType, TableDef, Value};
use sqlparser::ast::{self, BinaryOperator, Visitor};

use crate::expr::concat::is_json_scalar;
use crate::expr::origin::Origin;
use crate::expr::sql_type::SqlType;
use crate::expr::{ColumnScope, Expr, Node, Ty, compile_operand, compile_stored, numeric_literal};
use crate::functions::syntax::{array_comparison_as_list, plain_call, without_parentheses};
use crate::functions::time_zones::Zone;
use crate::parse::policy::with_email;
use crate::parse::{canonical, parse_expr, parse_expr_with};
use crate::parser_dialect::Precedence;
use crate::scalar_functions::simple_call;
use crate::{functions, row_comparison, walk};

/// The first version with the current result, the name in messages, and the test for one node of an expression.
type Construct = (SqlVersion, &'static str, fn(&Part<'_>) -> bool);

const CONSTRUCTS: &[Construct] = &[
    (V6, "the replacement of regexp_replace()", |part| {
        let is_plain = |text: &str| {
            let is_group = |after: &str| matches!(after.as_bytes(), [b'1'..=b'9', rest @ ..] if !rest.first().is_some_and(u8::is_ascii_digit));
            !text.contains('$') && text.split('\\').skip(1).all(is_group)
        };
        part.calls("regexp_replace") && !part.literal(2).is_some_and(is_plain)
    }),
    (V6, "a CASE with a number in quotes", |part| {
        matches!(part.value.ast, ast::Expr::Case { .. }) && part.chooses_quoted_number()
    }),
    (V6, "nvl() or ifnull() with a number in quotes", |part| {
        part.calls("nvl ifnull") && part.chooses_quoted_number()
    }),
    (V6, "a literal with an exponent", |part| {
        // A DOUBLE orders such an operand in the same way as a decimal does.
        let compares_alike = |own: &Operand| match numeric_literal(&own.ast) {
            Some((digits, _)) => digits.parse::<f64>().is_ok_and(|number| number < 1e15),
            None => !own.is_decimal() || matches!(own.ast, ast::Expr::Identifier(_)),
        };
        let is_unchanged = numeric_literal(&part.value.ast).is_some()
            || (part.is_operator() && part.has_type(DataType::Double))
            || (part.value.is(DataType::Boolean) && part.operands.iter().all(compares_alike));
        let has_exponent = |own: &Operand| {
            numeric_literal(&own.ast).is_some_and(|(digits, _)| digits.contains(['e', 'E']))
        };
        !is_unchanged && part.has(|own| own.is_decimal() && has_exponent(own))
    }),
    (V6, "a decimal literal in an array", |part| {
        part.value.is_decimal()
            && matches!(&part.value.ast, ast::Expr::CompoundFieldAccess { root, .. }
                if matches!(without_parentheses(root), ast::Expr::Array(_)))
    }),
    (V6, "a cast to FLOAT", |part| {
        let written = match &part.value.ast {
            ast::Expr::Cast { data_type, .. } => data_type,
            ast::Expr::TypedString(typed) => &typed.data_type,
            _ => return false,
        };
        matches!(
            crate::element_type(written).unwrap_or(written),
            ast::DataType::Float(_)
        )
    }),
    (V6, "an offset or an abbreviation as a time zone", |part| {
        let differs = |at: usize| {
            part.literal(at).is_some_and(|zone| {
                Zone::parse(zone).is_err() || Zone::of_abbreviation(zone).is_some()
            })
        };
        let is_infix = matches!(part.value.ast, ast::Expr::AtTimeZone { .. });
        (part.calls("timezone") && differs(usize::from(is_infix)))
            || (part.calls("date_trunc date_trunc_in_zone") && differs(2))
    }),
    (V6, "chr(0)", |part| {
        part.calls("chr") && part.has(|own| own.ast.to_string() == "0")
    }),
    (V6, "an escape or set in a regular expression", |part| {
        let differs =
            |text: &str| text.contains(r"\Y") || functions::translate_anchors(text).is_err();
        let is_match = part.function.starts_with("regexp_")
            || part.calls("~ ~* !~ !~* substring_match")
            || matches!(part.value.ast, ast::Expr::SimilarTo { .. });
        let is_differing =
            |it: &ast::Expr| functions::syntax::string_literal(it).is_some_and(differs);
        is_match
            && part.operands.get(1).is_some_and(|own| {
                own.literal().is_some_and(differs) || walk::any_expression(&own.ast, is_differing)
            })
    }),
    (V6, "a non-greedy regular expression", |part| {
        part.locates_match() && part.literal(1).is_none_or(functions::may_be_non_greedy)
    }),
    (V6, "a group in a regular expression", |part| {
        part.calls("regexp_replace regexp_match regexp_substr regexp_instr substring_match")
            && (part.literal(1)).is_some_and(functions::may_have_ambiguous_groups)
    }),
    (V6, "a comparison of a REAL", |part| {
        let is_large =
            |own: &Operand| (own.compiled.as_ref()).is_some_and(|it| it.root.exceeds_float());
        part.has_type(DataType::Float)
            && match part.value.ast {
                ast::Expr::InList { .. } => part.has(is_large) || part.has(Operand::is_decimal),
                ast::Expr::Case {
                    operand: Some(_), ..
                } => part.has(is_large),
                _ if part.calls("nullif") => {
                    part.has(is_large)
                        || part.has(Operand::is_decimal)
                        || part.has_type(DataType::Double)
                }
                _ => part.value.is(DataType::Boolean) && part.has(is_large),
            }
    }),
    (V6, "rounding a DOUBLE to decimal places", |part| {
        part.calls("round trunc") && part.operands.len() == 2 && part.value.is(DataType::Double)
    }),
    (V6, "rounding a computed DOUBLE", |part| {
        let integers = [DataType::SmallInt, DataType::Int, DataType::BigInt];
        let rounds = functions::is_rounding(&part.function)
            || integers.into_iter().any(|own| part.casts_to(own));
        rounds && part.has(|own| own.is(DataType::Double) && own.origin() < Origin::Declared)
    }),
    (V6, "a DOUBLE as a DECIMAL", |part| {
        let is_decimal = |own: Option<DataType>| matches!(own, Some(DataType::Decimal { .. }));
        let is_cast = matches!(part.value.ast, ast::Expr::Cast { .. });
        (is_cast && is_decimal(part.value.ty().known()) && part.has_type(DataType::Double))
            || (is_decimal(part.column_type) && part.value.is(DataType::Double))
    }),
    (V6, "a cast of a string to TIME", |part| {
        (part.value.is(DataType::Time) || part.has_type(DataType::Time))
            && part.function != "to_time"
            && part.has(|own| own.ty().may_be_text() && own.literal().is_none() && !own.is_null())
    }),
    (V6, "BYTES as a string", |part| part.prints(DataType::Bytes)),
    (V6, "a time as a string", |part| {
        (part.casts_to(DataType::Text) && part.prints(DataType::Timestamp))
            || part.prints(DataType::DateTime)
            || part.prints(DataType::Time)
    }),
    (
        V6,
        "a cast of a string with an offset to TIMESTAMP",
        |part| {
            let may_have_offset = |own: &Operand| {
                own.ty().may_be_text()
                    && !own.is_null()
                    && own
                        .literal()
                        .is_none_or(|text| crate::without_offset(text).is_some())
            };
            match &part.value.ast {
                ast::Expr::TypedString(typed) => {
                    let text = typed.value.value.clone().into_string();
                    part.value.is(DataType::Timestamp)
                        && text.is_some_and(|text| crate::without_offset(&text).is_some())
                }
                _ => part.casts_to(DataType::Timestamp) && part.has(may_have_offset),
            }
        },
    ),
    (V6, "the text of a cast to JSONB", |part| {
        // `'{}'` and `'[]'` are already normalised.
        let normalizes = |it: &ast::Expr| {
            matches!(it, ast::Expr::Cast { expr, data_type: ast::DataType::JSONB, .. }
                if functions::syntax::string_literal(expr).is_none_or(|text| text.len() > 2))
        };
        part.value.is(DataType::Text)
            && part.has(|own| {
                own.sql_type().holds_json() && walk::any_expression(&own.ast, normalizes)
            })
    }),
    (V5, "base64 in encode()", |part| {
        part.calls("encode") && !matches!(part.literal(1), Some("hex" | "base64pad" | "escape"))
    }),
    (V5, "text search", |part| {
        functions::tsearch::is_function(&part.function) || part.calls("@@")
    }),
    (V5, "a cast to TIMESTAMP(p)", |part| {
        part.calls("round_timestamp")
    }),
    (V5, "a time, array or interval as a string", |part| {
        let is_list_or_span = matches!(part.value.ty(), Ty::Array(_) | Ty::Interval);
        match part.column_type {
            Some(DataType::Text) => is_list_or_span || part.value.is_instant(),
            other => other == Some(DataType::Json) && part.value.is_instant(),
        }
    }),
    (V4, "a float as a string", |part| {
        part.value.is(DataType::Text) && part.has(Operand::is_float)
    }),
    (V4, "a NUMERIC as a string", |part| {
        let parses = part.calls("to_date to_time to_timestamp") && part.operands.len() > 1;
        (parses || part.value.is(DataType::Text))
            && part.has(|own| own.origin() == Origin::Unconstrained)
    }),
    (V4, "a boolean, array or interval as a string", |part| {
        let is_list_or_span = |own: &Operand| matches!(own.ty(), Ty::Array(_) | Ty::Interval);
        (part.calls("concat concat_ws") && part.has_type(DataType::Boolean))
            || (part.calls("format") && part.has(is_list_or_span))
    }),
    (V4, "a function of a REAL", |part| {
        let is_function = !part.function.is_empty() && !part.is_operator() && !part.calls("abs");
        ((is_function || part.is_choice()) && part.has_type(DataType::Float))
            || (part.calls("sign") && part.has(Operand::is_float))
    }),
    (V4, "a cast of a string to a timestamp", |part| {
        (part.casts_to(DataType::Timestamp) || part.casts_to(DataType::DateTime))
            && part.has(|own| own.ty().may_be_text() && own.literal().is_none() && !own.is_null())
    }),
    (V4, "to_hex()", |part| part.calls("to_hex")),
    (V4, "an array as a string", |part| {
        let is_list = |own: &Operand| matches!(own.ast, ast::Expr::Array(_));
        part.calls("array_dims") || (part.calls("array_to_string") && part.has(is_list))
    }),
    (V4, "a match of a regular expression", |part| {
        part.locates_match()
    }),
    (V4, "a time zone in a conversion", |part| {
        let truncates =
            |own: &Operand| walk::any_expression(&own.ast, |it| function_of(it) == "date_trunc");
        functions::find(&part.function).is_some_and(functions::Function::needs_time_zone)
            && part.has(|own| own.is_instant() && (!part.calls("timezone") || truncates(own)))
    }),
    (V4, "|| of JSON and a scalar", |part| {
        let is_scalar =
            |own: &Operand| (own.compiled.as_ref()).is_some_and(|it| is_json_scalar(&it.root));
        part.calls("||") && part.value.is(DataType::Json) && part.has(is_scalar)
    }),
    (V4, "ANY or ALL with a citext", |part| {
        let is_citext = |own: &Operand| own.sql_type().enum_type().is_some_and(|of| of.is_citext());
        matches!(
            part.value.ast,
            ast::Expr::AnyOp { .. } | ast::Expr::AllOp { .. }
        ) && part.has(is_citext)
    }),
    (V4, "a choice between a string and another type", |part| {
        let choices = part.choices();
        let is_other = |own: &&Operand| !own.ty().may_be_text() || own.is_uuid();
        *part.value.sql_type() == SqlType::Char
            || (choices.iter().any(is_other) && choices.iter().any(|own| own.literal().is_some()))
    }),
    (V4, "a comparison of a literal with a UUID", |part| {
        let is_unusual = |text: &str| Origin::Uuid.read_untyped(text).is_some_and(|it| it != text);
        (part.operands.first()).is_some_and(|own| own.literal().is_some() || own.is_null())
            && part.has(Operand::is_uuid)
            && part.has(|own| own.literal().is_some_and(is_unusual))
    }),
    (V3, "decode()", |part| part.calls("decode")),
    (V3, "a cast of JSON to an integer", |part| {
        let integers = [DataType::SmallInt, DataType::Int, DataType::BigInt];
        integers.into_iter().any(|own| part.casts_to(own)) && part.has_type(DataType::Json)
    }),
    (V3, "a path into an empty JSON array", |part| {
        part.calls("#- jsonb_delete_path") || (part.calls("jsonb_set") && part.operands.len() > 3)
    }),
    (V3, "a field of an interval", |part| {
        let is_computed = |field: &Operand| field.literal().is_none();
        part.calls("date_part")
            && matches!(part.operands, [field, of] if is_computed(field) && of.ty() == Ty::Interval)
    }),
    (V3, "length() or || of a tsvector", |part| {
        part.calls("length ||") && part.has(|own| *own.sql_type() == SqlType::Tsvector)
    }),
    (V2, "an operation on JSON", |part| {
        part.has(|own| own.sql_type().holds_json()) && !part.calls("-> ->>")
    }),
    (V2, "a function of a string or a time", |part| {
        part.calls("split_part text_match text_highlights date_part")
    }),
    (V2, "a computation with a REAL or a NUMERIC", |part| {
        let is_cast = matches!(part.value.ast, ast::Expr::Cast { .. });
        (part.calls("+ - * / %") && part.has_type(DataType::Float))
            || (is_cast && matches!(part.value.ty(), Ty::Known(DataType::Decimal { .. })))
    }),
    (V2, "a string as BYTEA", |part| {
        (part.value.is(DataType::Bytes) || part.has_type(DataType::Bytes))
            && part.has_type(DataType::Text)
    }),
];

/// Describes why a condition on `table` that was written for `version` may not mean what it did.
#[must_use]
pub fn in_condition(sql: &str, table: &TableDef, version: SqlVersion) -> Option<String> {
    let scope = ColumnScope::Table { table, alias: None };
    describe(sql, &scope, None, version)
}

/// Works like [`in_condition`], for the default or the generation of a column.
#[must_use]
pub fn in_column(column: &ColumnDef, table: &TableDef) -> Option<String> {
    let (target, version) = (Some(column.data_type), column.sql_version);
    if let Some(sql) = column.generation() {
        // The record does not show that generated columns began with version 4.
        let scope = ColumnScope::Table { table, alias: None };
        return describe(sql, &scope, target, version.max(V4));
    }
    if matches!(crate::compile_default(column), Ok(None)) {
        return None;
    }
    let scope = ColumnScope::TypesOf(std::slice::from_ref(column));
    describe(column.default.as_ref()?, &scope, target, version)
}

/// Returns a condition of version 1 with parentheses, if the current operator precedence would read it differently.
#[must_use]
pub fn with_parentheses(sql: &str) -> Option<String> {
    use ast::Expr as E;
    let mut original = parse_expr_with(sql, Precedence::Original).ok()?;
    if parse_expr(sql).is_ok_and(|current| current == original) {
        return None;
    }
    let _ = walk::expressions_mut(&mut original, |expr| {
        *expr = match &*expr {
            E::Nested(inner) => E::Nested(Box::new(without_parentheses(inner).clone())),
            E::Identifier(_)
            | E::CompoundIdentifier(_)
            | E::Value(_)
            | E::Interval(_)
            | E::Function(_)
            | E::Array(_)
            | E::Cast { .. }
            | E::BinaryOp {
                op: BinaryOperator::And | BinaryOperator::Or,
                ..
            } => return ControlFlow::<()>::Continue(()),
            operation => E::Nested(Box::new(operation.clone())),
        };
        ControlFlow::Continue(())
    });
    Some(canonical(without_parentheses(&original)))
}

fn describe(
    sql: &str,
    scope: &ColumnScope<'_>,
    column_type: Option<DataType>,
    version: SqlVersion,
) -> Option<String> {
    if version == SqlVersion::CURRENT {
        return None;
    }
    let parsed = parse_expr(sql).ok().map(|ast| with_email(ast, None));
    let Some(ast) = parsed.filter(|ast| compile_stored(ast, scope).is_ok()) else {
        return Some("it no longer compiles".to_owned());
    };
    let mut pending = vec![Operand::new(ast, scope)];
    while let Some(value) = pending.pop() {
        let children = children(&value.ast).into_iter();
        let operands = Vec::from_iter(children.map(|own| Operand::new(own, scope)));
        let part = Part {
            function: function_of(&value.ast),
            value: &value,
            operands: &operands,
            column_type,
        };
        let mut newer = CONSTRUCTS.iter().filter(|(since, ..)| version < *since);
        if let Some((_, name, _)) = newer.find(|(.., is_match)| is_match(&part)) {
            return Some(format!("the result of {name} has changed"));
        }
        if row_comparison::is_comparison(&value.ast) {
            let expanded = row_comparison::expanded(&value.ast);
            pending.extend(expanded.map(|own| Operand::new(own, scope)));
        }
        match array_comparison_as_list(&value.ast) {
            Some(list) => pending.push(Operand::new(list, scope)),
            None => pending.extend(operands),
        }
    }
    None
}

/// One node of an expression, with its operands in the order in which they are written.
struct Part<'a> {
    value: &'a Operand,
    /// The function or the binary operator, or else an empty string.
    function: String,
    operands: &'a [Operand],
    /// The type of the column that the whole expression is assigned to.
    column_type: Option<DataType>,
}

/// A subexpression. It is not compiled if it has no meaning of its own, as one side of a row comparison has none.
struct Operand {
    ast: ast::Expr,
    compiled: Option<Expr>,
}

impl Part<'_> {
    /// Returns whether the function or operator is one of `names`, which spaces separate.
    fn calls(&self, names: &str) -> bool {
        names.split(' ').any(|name| name == self.function)
    }

    /// Returns whether the result depends on where a regular expression matches.
    fn locates_match(&self) -> bool {
        (self.function.starts_with("regexp_") && !self.calls("regexp_like"))
            || self.calls("substring_match")
    }

    const fn is_operator(&self) -> bool {
        matches!(self.value.ast, ast::Expr::BinaryOp { .. })
    }

    fn casts_to(&self, target: DataType) -> bool {
        matches!(self.value.ast, ast::Expr::Cast { .. }) && self.value.is(target)
    }

    /// Returns whether the node converts an operand of this type, or an array of it, to a string.
    fn prints(&self, source: DataType) -> bool {
        let converts =
            self.casts_to(DataType::Text) || self.calls("|| concat concat_ws array_to_string");
        converts
            && self.value.is(DataType::Text)
            && self.has(|own| own.is(source) || own.ty() == Ty::Array(source))
    }

    fn has(&self, test: impl Fn(&Operand) -> bool) -> bool {
        self.operands.iter().any(test)
    }

    fn has_type(&self, data_type: DataType) -> bool {
        self.has(|own| own.is(data_type))
    }

    fn literal(&self, position: usize) -> Option<&str> {
        self.operands.get(position)?.literal()
    }

    fn chooses_quoted_number(&self) -> bool {
        let choices = self.choices();
        let is_number = |text: &str| text.trim().parse::<f64>().is_ok();
        choices.iter().any(|own| !own.ty().may_be_text())
            && (choices.iter()).any(|own| own.literal().is_some_and(is_number))
    }

    fn is_choice(&self) -> bool {
        !self.choices().is_empty()
    }

    /// Returns the operands of which the node returns one.
    fn choices(&self) -> Vec<&Operand> {
        let is_choice = |own: &&Operand| match &self.value.ast {
            ast::Expr::Case {
                conditions,
                else_result,
                ..
            } => {
                conditions.iter().any(|when| when.result == own.ast)
                    || else_result.as_deref() == Some(&own.ast)
            }
            _ => self.calls("coalesce nvl ifnull nullif greatest least"),
        };
        self.operands.iter().filter(is_choice).collect()
    }
}

impl Operand {
    fn new(ast: ast::Expr, scope: &ColumnScope<'_>) -> Self {
        let compiled = compile_operand(&ast, scope).ok();
        Self { ast, compiled }
    }

    fn ty(&self) -> Ty {
        (self.compiled.as_ref()).map_or(Ty::Unknown, |own| own.root.ty)
    }

    fn sql_type(&self) -> &SqlType {
        static UNKNOWN: SqlType = SqlType::Unknown;
        (self.compiled.as_ref()).map_or(&UNKNOWN, |own| &own.sql_type)
    }

    fn origin(&self) -> Origin {
        self.sql_type().origin()
    }

    fn is(&self, data_type: DataType) -> bool {
        self.ty() == Ty::Known(data_type)
    }

    fn is_null(&self) -> bool {
        self.ty() == Ty::Null
    }

    fn is_float(&self) -> bool {
        self.is(DataType::Float) || self.is(DataType::Double)
    }

    fn is_decimal(&self) -> bool {
        matches!(self.ty(), Ty::Known(DataType::Decimal { .. }))
    }

    fn is_uuid(&self) -> bool {
        self.is(DataType::Uuid) || self.origin() == Origin::Uuid
    }

    fn is_instant(&self) -> bool {
        self.origin() == Origin::Instant
    }

    /// Returns the value of a string constant.
    fn literal(&self) -> Option<&str> {
        match &self.compiled.as_ref()?.root.node {
            Node::Constant(Value::Text(text)) => Some(text),
            _ => None,
        }
    }
}

fn function_of(expr: &ast::Expr) -> String {
    let name = match (plain_call(expr), expr) {
        (Some((name, _)), _) => name.to_owned(),
        (None, ast::Expr::Function(call)) if let Some((name, _)) = simple_call(call) => name,
        (None, ast::Expr::BinaryOp { op, .. }) => return op.to_string(),
        (None, _) => return String::new(),
    };
    functions::find(&name).map_or(name, |own| own.name().to_owned())
}

fn children(expr: &ast::Expr) -> Vec<ast::Expr> {
    let mut visitor = Children::default();
    let _ = walk::visit(expr, &mut visitor);
    visitor.found
}

/// A visitor that collects the direct operands of an expression.
#[derive(Default)]
struct Children {
    depth: usize,
    found: Vec<ast::Expr>,
}

impl Visitor for Children {
    type Break = ();

    fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
        if self.depth == 1 {
            self.found.push(expr.clone());
        }
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _: &ast::Expr) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests;
