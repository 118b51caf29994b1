//! Recognises calls of the table function `text_search('table', 'column', query [, 'natural'])`.

use std::borrow::Cow;
use std::ops::ControlFlow;

use kalam_link_core::{DataType, Value};
use kalam_model::{ColumnDef, ColumnId, TableDef};
use kalam_search::QueryMode;
use sqlparser::ast::{
    self, Expr, FunctionArg, FunctionArgExpr, ObjectName, Query, TableFactor, Visitor, VisitorMut,
};

use crate::error::Error;
use crate::expr::{ColumnScope, EvalContext, RowValues, compile};
use crate::parse::all_users::name_argument;
use crate::statement::TableRef;
use crate::token_reader::fold;
use crate::walk;

/// The name of the function, which is also the default alias of its rows.
pub const TEXT_SEARCH: &str = "text_search";

/// The column that follows those of the table.
pub const SCORE_COLUMN: &str = "_score";

/// The arguments of a call.
pub struct TextSearchCall<'a> {
    pub table: TableRef,
    pub column: String,
    pub query: &'a Expr,
    pub mode: QueryMode,
}

impl<'a> TextSearchCall<'a> {
    /// Returns the call, or `None` if `factor` is something else. The allow-list has rejected malformed calls.
    #[must_use]
    pub fn of(factor: &'a TableFactor) -> Option<Self> {
        let TableFactor::Table {
            name,
            args: Some(args),
            ..
        } = factor
        else {
            return None;
        };
        match args.args.as_slice() {
            [
                table,
                column,
                FunctionArg::Unnamed(FunctionArgExpr::Expr(query)),
                rest @ ..,
            ] if is_text_search(name) => Some(Self {
                table: name_argument(table)?,
                column: name_argument(column)
                    .filter(|column| column.namespace.is_none())?
                    .name,
                query,
                mode: mode_of(rest)?,
            }),
            _ => None,
        }
    }

    /// Returns the name of the table as FROM would have it.
    #[must_use]
    pub fn relation(&self) -> ObjectName {
        let parts = self.table.namespace.iter().chain([&self.table.name]);
        Vec::from_iter(parts.map(|part| ast::Ident::with_quote('"', part))).into()
    }
}

/// Returns the tables that the calls in a syntax tree search.
pub fn searched_tables(tree: &impl ast::Visit) -> Vec<ObjectName> {
    struct Tables(Vec<ObjectName>);
    impl Visitor for Tables {
        type Break = ();
        fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
            self.0
                .extend(TextSearchCall::of(factor).map(|call| call.relation()));
            ControlFlow::Continue(())
        }
    }
    let mut tables = Tables(Vec::new());
    let _ = walk::visit(tree, &mut tables);
    tables.0
}

/// Replaces the search query of each call with its value, as a string literal.
pub fn bind_queries<'q>(
    query: &'q Query,
    context: &EvalContext<'_>,
) -> Result<Cow<'q, Query>, Error> {
    if searched_tables(query).is_empty() {
        return Ok(Cow::Borrowed(query));
    }
    let mut query = query.clone();
    let failure = walk::visit_mut(&mut query, &mut QueryBinder(context)).break_value();
    failure.map_or(Ok(Cow::Owned(query)), Err)
}

/// Returns a definition with the columns that a search of `table` returns.
#[must_use]
pub fn with_score_column(table: &TableDef) -> TableDef {
    let mut table = table.clone();
    table.columns.push(ColumnDef {
        id: ColumnId(u32::MAX),
        name: SCORE_COLUMN.to_owned(),
        data_type: DataType::Double,
        nullable: false,
        default: None,
        max_chars: None,
        declared: None,
        sql_version: kalam_model::SqlVersion::V3,
        initial: Value::Null,
        comment: None,
    });
    table
}

pub(crate) fn is_text_search(name: &ObjectName) -> bool {
    matches!(name.0.as_slice(), [only] if only.as_ident().is_some_and(|name| fold(name) == TEXT_SEARCH))
}

/// Checks the arguments of a call.
pub(crate) fn check(factor: &TableFactor) -> Result<(), Error> {
    let call =
        TextSearchCall::of(factor).filter(|call| compile(call.query, &ColumnScope::None).is_ok());
    call.map(drop).ok_or_else(invalid_arguments)
}

/// Returns the text of a search query. NULL finds nothing, like the empty string.
pub fn query_text(value: &Value) -> Result<&str, Error> {
    match value {
        Value::Text(text) => Ok(text),
        Value::Null => Ok(""),
        _ => Err(invalid_arguments()),
    }
}

/// Returns the mode that the arguments after the query select.
fn mode_of(arguments: &[FunctionArg]) -> Option<QueryMode> {
    match arguments {
        [] => Some(QueryMode::SearchBox),
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(mode)))] => {
            matches!(&mode.value, ast::Value::SingleQuotedString(name) if name == "natural")
                .then_some(QueryMode::Natural)
        }
        _ => None,
    }
}

fn invalid_arguments() -> Error {
    Error::invalid_with_hint(
        "`text_search` takes the names of a table and a column as string constants, and a string that does not depend on a row",
        "write text_search('namespace.table', 'column', $1), or add the constant 'natural' as a fourth argument for a question",
    )
}

/// The visitor of [`bind_queries`].
struct QueryBinder<'a>(&'a EvalContext<'a>);

impl QueryBinder<'_> {
    fn bind(&self, query: &mut Expr) -> Result<(), Error> {
        let value = compile(query, &ColumnScope::None)?.eval(&RowValues::NONE, self.0)?;
        *query = Expr::value(ast::Value::SingleQuotedString(
            query_text(&value)?.to_owned(),
        ));
        Ok(())
    }
}

impl VisitorMut for QueryBinder<'_> {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        if let TableFactor::Table {
            name,
            args: Some(args),
            ..
        } = factor
            && is_text_search(name)
            && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(query))) = args.args.get_mut(2)
            && let Err(error) = self.bind(query)
        {
            return ControlFlow::Break(error);
        }
        ControlFlow::Continue(())
    }
}
