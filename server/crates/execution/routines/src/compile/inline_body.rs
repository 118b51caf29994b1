//! Converts a function's body to one expression, for a policy. A PL/pgSQL body can assign variables, and return from branches of IF.
//!
//! Each assignment defines a value that later text names as `$n`, as if it were another argument.

use kalam_link_core::DataType;
use kalam_model::routine::{Language, ResultRow, ReturnType, RoutineDef, ValueType};
use kalam_sql::PublicSchema;
use kalam_sql::ast;
use kalam_sql::parse::call::{parse_type, parse_unchecked};

use super::NESTING_MAX;
use super::cursor::Cursor;

/// A body without statements. Its names are not resolved.
pub(crate) struct InlineBody {
    /// The assigned values, each with the type of its variable.
    pub values: Vec<(ast::Expr, Option<ValueType>)>,
    pub result: ast::Expr,
}

/// A variable. Its type is `None` if it is that of a column.
#[derive(Clone)]
struct Variable {
    name: String,
    value_type: Option<ValueType>,
    /// The SQL that stands for the current value.
    value: String,
}

struct Converter<'a> {
    def: &'a RoutineDef,
    cursor: Cursor<'a>,
    values: Vec<(ast::Expr, Option<ValueType>)>,
}

impl InlineBody {
    /// Returns `None` if the body has other statements.
    pub fn of(def: &RoutineDef) -> Option<Self> {
        let mut converter = Converter {
            def,
            cursor: Cursor::new(&def.body),
            values: Vec::new(),
        };
        let result = match def.language {
            Language::Sql => converter.text(&[], &[])?,
            Language::PlPgSql => converter.block()?,
        };
        converter.cursor.eat(";");
        converter.cursor.is_at_end().then_some(Self {
            result: expression(&result)?,
            values: converter.values,
        })
    }
}

impl Converter<'_> {
    /// Returns a query for the result.
    fn block(&mut self) -> Option<String> {
        let mut variables = vec![Variable {
            name: "found".to_owned(),
            value_type: Some(ValueType::Fixed(DataType::Boolean)),
            value: "false".to_owned(),
        }];
        while self.cursor.eat("DECLARE") || !self.cursor.eat("BEGIN") {
            let (name, written) = (
                self.cursor.name().ok()?,
                self.cursor.until(&[": =", "=", "DEFAULT"]).ok()?,
            );
            let value_type = match written.to_ascii_lowercase().ends_with("%type") {
                true => None,
                false => Some(
                    kalam_sql::parse::routine::value_type_of(
                        &parse_type(written, PublicSchema::Alias).ok()?,
                    )
                    .ok()?,
                ),
            };
            let mut variable = Variable {
                name,
                value_type,
                value: "NULL".to_owned(),
            };
            if self.cursor.eat_assignment() || self.cursor.eat("DEFAULT") {
                let value = self.text(&variables, &[])?;
                self.assign(&mut variable, &format!("SELECT {value}"))?;
            }
            variables.push(variable);
            self.cursor.eat(";").then_some(())?;
        }
        let result = self.statements(variables, 0)?;
        self.cursor.eat("END").then_some(result)
    }

    /// Converts the statements up to and including a RETURN, and returns a query for the result.
    fn statements(&mut self, mut variables: Vec<Variable>, depth: usize) -> Option<String> {
        loop {
            if self.cursor.eat("IF") {
                return self
                    .branches(&variables, depth + 1)
                    .map(|result| format!("SELECT {result}"));
            }
            if self.cursor.eat("RETURN") {
                let prefix = if self.cursor.eat("QUERY") {
                    ""
                } else {
                    "SELECT "
                };
                let result = self.text(&variables, &[])?;
                return self.cursor.eat(";").then(|| format!("{prefix}{result}"));
            }
            self.assignment(&mut variables)?;
            self.cursor.eat(";").then_some(())?;
        }
    }

    /// Converts an assignment, SELECT … INTO or PERFORM.
    fn assignment(&mut self, variables: &mut [Variable]) -> Option<()> {
        let is_query = self.cursor.is_any(&["SELECT", "PERFORM"]);
        let (target, query) = if self.cursor.eat("PERFORM") {
            (None, format!("SELECT {}", self.text(variables, &[])?))
        } else if is_query {
            let start = self.text(variables, &["INTO"])?;
            let target = self.cursor.eat("INTO").then(|| self.cursor.name().ok())??;
            let rest = if self.cursor.is(";") {
                String::new()
            } else {
                self.text(variables, &[])?
            };
            (Some(target), format!("{start} {rest}"))
        } else {
            let target = self.cursor.name().ok()?;
            self.cursor.eat_assignment().then_some(())?;
            (
                Some(target),
                format!("SELECT {}", self.text(variables, &[])?),
            )
        };
        if is_query {
            variables[0].value = format!("EXISTS ({query})");
        }
        target.map_or(Some(()), |name| {
            self.assign(variables.iter_mut().rfind(|one| one.name == name)?, &query)
        })
    }

    /// Converts the rest of IF or ELSIF, and the statements after END IF. Each branch must return.
    fn branches(&mut self, variables: &[Variable], depth: usize) -> Option<String> {
        let condition = self
            .text(variables, &["THEN"])
            .filter(|_| depth < NESTING_MAX && self.cursor.eat("THEN"))?;
        let value_of = |query: String| Some(expression(&query)?.to_string());
        let then = value_of(self.statements(variables.to_vec(), depth)?)?;
        let otherwise = if self.cursor.eat("ELSIF") || self.cursor.eat("ELSEIF") {
            self.branches(variables, depth + 1)?
        } else if self.cursor.eat("ELSE") {
            value_of(self.statements(variables.to_vec(), depth)?)
                .filter(|_| self.cursor.eat("END IF ;"))?
        } else {
            self.cursor.eat("END IF ;").then_some(())?;
            value_of(self.statements(variables.to_vec(), depth)?)?
        };
        // A subquery cannot be inside CASE.
        Some(match (&self.def.returns, &*then, &*otherwise) {
            (ReturnType::Set(_), ..) => return None,
            (_, "true", "false") => format!("({condition}) IS TRUE"),
            (_, "true", _) => format!("({condition}) IS TRUE OR ({otherwise})"),
            (_, "false", _) => format!("({condition}) IS NOT TRUE AND ({otherwise})"),
            (ReturnType::One(ResultRow::Scalar(ValueType::Fixed(DataType::Boolean))), ..) => {
                format!(
                    "(({condition}) IS TRUE AND ({then})) OR (({condition}) IS NOT TRUE AND ({otherwise}))"
                )
            }
            _ => format!("CASE WHEN {condition} THEN {then} ELSE {otherwise} END"),
        })
    }

    fn assign(&mut self, variable: &mut Variable, query: &str) -> Option<()> {
        self.values
            .push((expression(query)?, variable.value_type.clone()));
        variable.value = format!("${}", self.def.arguments.len() + self.values.len());
        Some(())
    }

    /// Consumes the text before a semicolon or one of `ends`, and returns it with the values of its variables.
    fn text(&mut self, variables: &[Variable], ends: &[&str]) -> Option<String> {
        let start = self.cursor.at;
        self.cursor.until(ends).ok()?;
        let (cursor, mut text) = (&self.cursor, String::new());
        let mut copied = cursor.bytes(start..cursor.at).start;
        for index in start..cursor.at {
            let is_alone = !cursor.has(index.wrapping_sub(1), ".")
                && !cursor.has(index + 1, ".")
                && !cursor.has(index + 1, "(");
            if let Some(variable) = variables
                .iter()
                .rfind(|one| is_alone && Some(&one.name) == cursor.name_at(index).as_ref())
            {
                let name = cursor.bytes(index..index + 1);
                text.extend([&cursor.text[copied..name.start], &variable.value]);
                copied = name.end;
            }
        }
        Some(text + &cursor.text[copied..cursor.bytes(start..cursor.at).end])
            .filter(|text| text.len() <= RoutineDef::BODY_BYTES_MAX)
    }
}

/// Returns the value of `SELECT value`, or any other query as a subquery.
fn expression(sql: &str) -> Option<ast::Expr> {
    let ast::Statement::Query(query) = parse_unchecked(sql).ok()? else {
        return None;
    };
    if let Some([item]) = query.body.as_select().map(|select| &select.projection[..])
        && let ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } =
            item
        && query.to_string() == format!("SELECT {item}")
    {
        return Some(expr.clone());
    }
    Some(ast::Expr::Subquery(query))
}
