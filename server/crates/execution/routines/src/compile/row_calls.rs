//! Replaces the calls of stored functions in a statement with lookups of their [results](kalam_sql::routine_results), so that their
//! arguments can be columns. A lookup is ordinary SQL, which both direct reads and the planner run:
//!
//! ```text
//! f(a, b => 1)  becomes  CAST(routine_result('SELECT app.f($1, b => $2)', routine_arguments_to_json(a, 1)) AS INT)
//! ```

use std::ops::ControlFlow;

use kalam_engine::Catalog;
use kalam_link_core::{DataType, quote};
use kalam_model::routine::{ReturnType, ValueType};
use kalam_model::{Namespace, TableId, WrittenQuery};
use kalam_query_runtime::Error;
use kalam_sql::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, Ident, ObjectName, Query, SelectItem, SetExpr,
    TableFactor, VisitorMut,
};
use kalam_sql::column_names::{contains_subquery, postgres_name, select_list, written_name};
use kalam_sql::from_items::{self, NamedItem};
use kalam_sql::functions::routine_arguments;
use kalam_sql::parse::call::{is_plain, parse_unchecked_query};
use kalam_sql::routine_results::LOOKUP;
use kalam_sql::{PublicSchema, canonical, fold, walk};

use super::caller_properties::{self, CURRENT_SETTING};
use super::column_scopes::parts_of;
use super::cursor::Cursor;
use super::holes::{CALLS_MAX, calls_volatile_function};
use super::{Compiler, Origin};
use crate::conditions::error;
use crate::fragment::{SELECT, declared_operand, typed_operand};
use crate::program::{Destination, Instruction, Program, ResultShape};
use crate::values::Column;

/// Replaces the calls in the query of a view, and returns the written query if it has any. A name that no function has is kept.
pub fn bind_view_calls(
    catalog: &Catalog,
    namespace: &Namespace,
    query: &mut Query,
) -> Result<Option<WrittenQuery>, Error> {
    let sql = kalam_sql::canonical_query(query);
    let mut compiler = Compiler::new(catalog, Origin::Client, namespace, "");
    compiler.program.public = PublicSchema::Literal;
    compiler.bind_row_calls(query)?;
    let (calls, reads_settings) = (compiler.program.uses.calls, bind_settings(query)?);
    if calls.is_empty() && !reads_settings {
        return Ok(None);
    }
    if calls_volatile_function(&Cursor::new(&query.to_string())) {
        return Err(volatile_query());
    }
    Ok(Some(WrittenQuery {
        sql,
        calls,
        reads_settings,
    }))
}

/// Replaces each call of `current_setting` with a lookup, because a stored query has no holes. Returns whether there is one.
fn bind_settings(query: &mut Query) -> Result<bool, Error> {
    let mut is_found = false;
    let mut bind = |expr: &mut Expr| -> Result<(), Error> {
        let Expr::Function(call) = &*expr else {
            return Ok(());
        };
        let name = parts_of(&call.name);
        if name != [CURRENT_SETTING] {
            return Ok(());
        }
        let text = format!("{SELECT}{}", canonical(expr));
        let mut arguments = Cursor::new(&text);
        arguments.at = 2;
        caller_properties::read(&name, &mut arguments)?;
        let (call, values) = (quote::literal(&text), routine_arguments::NAME);
        *expr = kalam_sql::parse_expr(&format!("{LOOKUP}({call}, {values}())"))?;
        is_found = true;
        Ok(())
    };
    let outcome = walk::expressions_mut(query, |expr| {
        bind(expr).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    });
    outcome.break_value().map_or(Ok(is_found), Err)
}

/// Compiles the first argument of a lookup. The program's variables from `FIRST_ARGUMENT` on are the call's parameters.
pub fn row_call(catalog: &Catalog, namespace: &Namespace, call: &str) -> Result<Program, Error> {
    let mut compiler = Compiler::new(catalog, Origin::Routine, namespace, call);
    compiler.program.public = PublicSchema::Literal;
    let pieces = compiler.cursor.pieces.iter();
    for number in 1..=pieces.filter(|piece| piece.starts_with('$')).count() {
        compiler.declare_scalar(Column::new(format!("${number}"), None));
    }
    let (statement, _) = compiler.sql(call.to_owned())?;
    compiler.emit(Instruction::Run(statement, Destination::Result));
    Ok(compiler.program)
}

/// Returns the error for a query with random values. Each round would select other rows, and keeping only the last round
/// would bias the result.
pub fn volatile_query() -> Error {
    let what =
        "a random value or a generated id in a statement that calls a stored function for each row";
    kalam_sql::Error::unsupported_with_hint(what, "call the function in a FOR loop").into()
}

/// Returns whether no lookup of a statement can read a written row, whose generated values would differ in each round.
pub(super) fn can_run_in_rounds(statement: &ast::Statement) -> bool {
    let is_lookup =
        |expr: &Expr| matches!(expr, Expr::Function(call) if parts_of(&call.name) == [LOOKUP]);
    match statement {
        ast::Statement::Query(query) => {
            let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
            ctes.all(|cte| write_of(&cte.query).is_none())
                && write_of(query).is_none_or(can_run_in_rounds)
        }
        ast::Statement::Insert(insert) if walk::any_expression(&insert.on, is_lookup) => false,
        ast::Statement::Insert(ast::Insert { returning, .. })
        | ast::Statement::Update(ast::Update { returning, .. })
        | ast::Statement::Delete(ast::Delete { returning, .. }) => {
            !walk::any_expression(returning, is_lookup)
        }
        _ => false,
    }
}

fn write_of(query: &Query) -> Option<&ast::Statement> {
    match &*query.body {
        SetExpr::Insert(write) | SetExpr::Update(write) | SetExpr::Delete(write) => Some(write),
        _ => None,
    }
}

impl Compiler<'_> {
    pub(super) fn bind_row_calls(&mut self, tree: &mut impl ast::VisitMut) -> Result<(), Error> {
        let mut binder = CallBinder {
            compiler: self,
            calls: 0,
        };
        walk::visit_mut(tree, &mut binder)
            .break_value()
            .map_or(Ok(()), Err)
    }
}

/// The visitor that replaces the calls, innermost first.
struct CallBinder<'c, 'a> {
    compiler: &'c mut Compiler<'a>,
    calls: usize,
}

impl CallBinder<'_, '_> {
    /// Returns the function that a name denotes, and its result.
    fn function(&self, name: &ObjectName) -> Result<Option<(TableId, ResultShape)>, Error> {
        let compiler = &*self.compiler;
        let parts = compiler.is_routine(name).then(|| parts_of(name));
        let Some(id) = parts
            .filter(|parts| {
                *parts != [CURRENT_SETTING]
                    && !["email", "role", "jwt"]
                        .iter()
                        .any(|name| *parts == ["auth", name])
            })
            .and_then(|parts| compiler.object_id(&parts))
        else {
            return Ok(None);
        };
        let shape = match compiler.catalog.routine(&id) {
            Some(def) if let ReturnType::One(row) | ReturnType::Set(row) = &def.returns => {
                Compiler::new(compiler.catalog, Origin::Routine, def.body_namespace(), "")
                    .result_shape(def, row)?
            }
            None if compiler.origin == Origin::Client => return Ok(None),
            // A body can name a function that does not exist yet. It is compiled again when the function is created.
            _ => ResultShape::default(),
        };
        Ok(Some((id, shape)))
    }

    /// Returns the SQL that looks up the result of a call. `prefix` is the start of the statement that makes the call.
    fn lookup(
        &mut self,
        prefix: &str,
        id: &TableId,
        arguments: &[FunctionArg],
    ) -> Result<String, Error> {
        self.calls += 1;
        kalam_sql::Error::check_count(self.calls, CALLS_MAX, "calls of routines in one statement")?;
        self.compiler.program.uses.calls.insert(id.clone());
        let (mut parameters, mut values) = (Vec::new(), Vec::new());
        for (argument, number) in arguments.iter().zip(1..) {
            let (name, value) = match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (String::new(), value),
                FunctionArg::Named {
                    name,
                    arg: FunctionArgExpr::Expr(value),
                    ..
                } => (format!("{} => ", quote::identifier(&fold(name))), value),
                _ => {
                    return Err(Error::unsupported(format!(
                        "`{argument:.60}` as an argument of `{id}`"
                    )));
                }
            };
            parameters.push(format!("{name}${number}"));
            values.push(canonical(value));
        }
        let name = quote::qualified(id.namespace.as_str(), &id.name);
        let call = quote::literal(&format!("{prefix}{name}({})", parameters.join(", ")));
        Ok(format!(
            "{LOOKUP}({call}, {}({}))",
            routine_arguments::NAME,
            values.join(", ")
        ))
    }

    fn bind_expr(&mut self, expr: &mut Expr) -> Result<(), Error> {
        let Expr::Function(
            call @ ast::Function {
                args: ast::FunctionArguments::List(list),
                ..
            },
        ) = &*expr
        else {
            return Ok(());
        };
        let Some((id, shape)) = self.function(&call.name)?.filter(|_| is_plain(call)) else {
            return Ok(());
        };
        let lookup = self.lookup(SELECT, &id, &list.args)?;
        let typed = match &*shape.columns {
            _ if shape.is_set => {
                let what = format!("calling `{id}`, which returns a set, inside an expression");
                return Err(
                    kalam_sql::Error::unsupported_with_hint(what, "call it in FROM").into(),
                );
            }
            _ if shape.is_record => typed_operand(lookup, Some(DataType::Json)),
            [only] => converted(lookup, only),
            _ => lookup,
        };
        let query = parse_unchecked_query(&format!("{SELECT}{typed}"))?;
        if let [SelectItem::UnnamedExpr(bound)] = select_list(&query.body) {
            expr.clone_from(bound);
        }
        Ok(())
    }

    /// Replaces a call in FROM with a subquery. Its result is a JSON array with an array of strings for each row.
    fn bind_table(&mut self, factor: &mut TableFactor) -> Result<(), Error> {
        let Some(NamedItem {
            name,
            alias,
            arguments: Some(args),
            with_ordinality,
        }) = NamedItem::of(factor)
        else {
            return Ok(());
        };
        let Some((id, shape)) = self.function(name)? else {
            return Ok(());
        };
        if with_ordinality {
            return Err(error(
                "feature_not_supported",
                format!("`{id}` cannot have WITH ORDINALITY"),
            ));
        }
        let lookup = self.lookup("SELECT * FROM ", &id, args)?;
        let renamed = alias.map_or(&[][..], |alias| &alias.columns);
        kalam_sql::Error::check_count(
            renamed.len(),
            shape.columns.len().max(1),
            "column aliases for this function",
        )?;
        let item = |(index, column): (usize, &Column)| {
            let name = renamed.get(index).map(|own| &own.name);
            let name = name.or(alias.filter(|_| !shape.is_record).map(|alias| &alias.name));
            let name = quote::identifier(&name.map_or_else(|| column.name.clone(), fold));
            format!(
                "{} AS {name}",
                converted(format!("(_call._row ->> {index})"), column)
            )
        };
        let void = [Column::new(&*id.name, None)];
        let columns = if shape.columns.is_empty() {
            &void
        } else {
            &*shape.columns
        };
        let items = Vec::from_iter(columns.iter().enumerate().map(item)).join(", ");
        let sql = format!(
            "SELECT {items} FROM json_array_elements(CAST({lookup} AS JSON)) AS _call (_row)"
        );
        let name = alias.map_or_else(
            || Ident::with_quote('"', &*id.name),
            |alias| alias.name.clone(),
        );
        *factor = from_items::subquery(parse_unchecked_query(&sql)?, from_items::alias(name), true);
        Ok(())
    }
}

impl VisitorMut for CallBinder<'_, '_> {
    type Break = Error;

    /// Names the result columns that would otherwise be named after a lookup.
    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<Error> {
        let is_call = |part: &Expr| matches!(part, Expr::Function(call) if self.compiler.is_routine(&call.name));
        for item in &mut select.projection {
            let SelectItem::UnnamedExpr(expr) = &*item else {
                continue;
            };
            let name = match postgres_name(item, |_| None) {
                Some(function) if is_call(expr) => function,
                _ if walk::any_expression(expr, is_call) || contains_subquery(expr) => {
                    written_name(expr).unwrap_or_else(|start| start)
                }
                _ => continue,
            };
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::with_quote('"', name),
            };
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        self.bind_expr(expr)
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        self.bind_table(factor)
            .map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Returns the expression that converts the text of a result to the type of its column.
fn converted(text: String, column: &Column) -> String {
    match column.value_type {
        Some(ValueType::Numeric) => format!("CAST({text} AS NUMERIC)"),
        _ => declared_operand(
            typed_operand(text, column.data_type()),
            column.declared.as_ref(),
        ),
    }
}
