//! Resolves the calls of `text_search` in a query.
//!
//! The n-th call is replaced by the name `"text_search()"."n"`, so that the later passes treat it like any other table. No
//! namespace can have that name.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    Expr, ObjectName, Query, TableFactor, Value, ValueWithSpan, VisitorMut,
};
use kalam_model::Namespace;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_search::TextQuery;
use kalam_sql::text_search_call::{TEXT_SEARCH, TextSearchCall};
use kalam_sql::walk;

use super::NameScope;
use super::all_users_calls::replace_call;
use crate::table_scan::text_search_source::TextSearch;

const MARKER: &str = "text_search()";

/// Checks the calls in `query`, replaces them and returns them. Their search queries must be bound.
pub(super) fn replace(
    scope: &NameScope<'_>,
    namespace: &Namespace,
    query: &mut Query,
) -> Result<Vec<TextSearch>, Error> {
    let mut replacer = CallReplacer {
        scope,
        namespace,
        searches: Vec::new(),
    };
    walk::visit_mut(query, &mut replacer)
        .break_value()
        .map_or(Ok(replacer.searches), Err)
}

/// Returns the call behind a name that [`replace`] has generated.
pub(super) fn find<'a>(
    searches: &'a [TextSearch],
    namespace: &str,
    name: &str,
) -> Option<&'a TextSearch> {
    searches
        .get(name.parse::<usize>().ok()?)
        .filter(|_| namespace == MARKER)
}

/// Works like [`find`], for a name in the syntax tree.
pub(super) fn named<'a>(searches: &'a [TextSearch], name: &ObjectName) -> Option<&'a TextSearch> {
    let [namespace, name] = name.0.as_slice() else {
        return None;
    };
    find(
        searches,
        &namespace.as_ident()?.value,
        &name.as_ident()?.value,
    )
}

/// The visitor that replaces the calls.
struct CallReplacer<'a> {
    scope: &'a NameScope<'a>,
    namespace: &'a Namespace,
    searches: Vec<TextSearch>,
}

impl CallReplacer<'_> {
    fn resolve(&self, call: &TextSearchCall<'_>) -> Result<TextSearch, Error> {
        let table = table_lookup::visible_table(
            &self.scope.catalog,
            self.scope.caller,
            self.namespace,
            &call.table,
        )?;
        let indexed = table.def.column_index(&call.column).and_then(|column| {
            let index = table.search_index(column)?;
            Some((column, Arc::clone(index), index.method.analyzer()?))
        });
        let (column, index, analyzer) = indexed.ok_or_else(|| kalam_sql::Error::Invalid {
            message: format!("`{}` has no ready full-text index on a column `{}`", table.def.id, call.column),
            hint: Some("run CREATE INDEX ON table USING fulltext (column), or filter with text_match, which needs no index"),
        })?;
        let Expr::Value(ValueWithSpan {
            value: Value::SingleQuotedString(text),
            ..
        }) = call.query
        else {
            return Err(Error::internal("a search query was not bound"));
        };
        let query = Arc::new(
            TextQuery::parse_in_mode(text, analyzer, call.mode).map_err(kalam_sql::Error::from)?,
        );
        // The plan contains the search query, so it is not cached.
        self.scope.sources.borrow_mut().has_rows = true;
        Ok(TextSearch {
            table,
            column,
            index,
            query,
        })
    }
}

impl VisitorMut for CallReplacer<'_> {
    type Break = Error;

    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<Error> {
        match TextSearchCall::of(factor).map(|call| self.resolve(&call)) {
            Some(Ok(search)) => {
                replace_call(
                    factor,
                    &[MARKER, &self.searches.len().to_string()],
                    TEXT_SEARCH,
                );
                self.searches.push(search);
            }
            Some(Err(error)) => return ControlFlow::Break(error),
            None => {}
        }
        ControlFlow::Continue(())
    }
}
