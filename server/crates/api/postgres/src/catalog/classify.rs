//! Decides whether a statement is a catalog query.

use std::collections::HashSet;
use std::ops::ControlFlow;

use kalam_link_core::statements::{Piece, pieces};
use kalam_sql::from_items::NamedItem;
use kalam_sql::functions::is_built_in;
use kalam_sql::{fold, walk};
use sqlparser::ast::{Expr, Query, TableFactor, Visitor};

use crate::catalog::relations::system_relations::{self, INFORMATION_SCHEMA, PG_CATALOG};
use crate::catalog::{Result, compile, functions, identifiers, parse};
use crate::protocol::Error;
use crate::protocol::rewrite::SERVER_CONSTANTS;

const OID_ALIAS_TYPES: &[&str] = &["regclass", "regtype", "regnamespace", "regproc"];

pub(crate) fn is_catalog_query(sql: &str, ordinary: &str) -> Result<bool> {
    let words = scan(sql);
    if !words.has_function && !words.has_relation_name {
        return Ok(false);
    }
    let query = match parse::query(sql) {
        Ok(query) => query,
        Err(error) if words.has_certain_relation || !words.has_from => return Err(error),
        // The ordinary executor has another dialect and higher limits.
        Err(_) => return Ok(false),
    };
    let mut relations = Relations::default();
    let _ = walk::visit(&query, &mut relations);
    match (relations.has_catalog, relations.has_other) {
        (true, true) => Err(mixed_relations()),
        (false, true) => Ok(false),
        (true, false) => Ok(true),
        (false, false) => Ok(words.has_function && !needs_executor(&query, sql, ordinary)),
    }
}

/// Returns whether the executor has every function of a query that the interpreter rejects, as in `pg_catalog.round(1.5)`.
fn needs_executor(query: &Query, sql: &str, ordinary: &str) -> bool {
    let is_missing = |expr: &Expr| match expr {
        Expr::Function(call) => {
            let name = identifiers::parts(&call.name).pop().unwrap_or_default();
            // A name with a dot is one of the application's settings, which the executor knows.
            let is_custom_setting =
                name == "current_setting" && call.args.to_string().contains('.');
            if is_custom_setting || SERVER_CONSTANTS.iter().any(|(own, _)| *own == name) {
                return false;
            }
            !is_built_in(&name)
                || name.starts_with("pg_")
                || (functions::needs_catalog(&name) && name != "current_schema")
        }
        _ => false,
    };
    !walk::any_expression(query, is_missing)
        && compile::statement(sql, Vec::new()).is_err()
        && kalam_sql::parse_query(ordinary).is_ok()
}

pub(crate) fn mixed_relations() -> Error {
    Error::unsupported("reading catalog relations and other tables in one query")
        .with_hint("use a separate query for the catalog")
}

/// The evidence that the words of a statement provide.
#[derive(Default)]
struct Words {
    has_function: bool,
    has_from: bool,
    /// A word could name a catalog relation, but also a column.
    has_relation_name: bool,
    has_certain_relation: bool,
}

fn scan(sql: &str) -> Words {
    let is = |word: &str, names: &[&str]| names.iter().any(|name| word.eq_ignore_ascii_case(name));
    let mut code = pieces(sql).filter(|(kind, _)| !matches!(kind, Piece::Space | Piece::Comment));
    let (mut words, mut previous) = (Words::default(), "");
    if !code
        .next()
        .is_some_and(|(_, first)| is(first, &["select", "with", "("]))
    {
        return words;
    }
    for (kind, mut text) in code {
        if matches!(kind, Piece::Word | Piece::QuotedName) {
            words.has_from |= is(text, &["from"]);
            words.has_function |= is(
                text,
                &[
                    "current_catalog",
                    "current_schema",
                    "current_role",
                    "session_user",
                ],
            ) && !is(previous, &["as", "."]);
            text = text.trim_matches('"');
            words.has_function |= is(text, &[PG_CATALOG])
                || ((is(text, OID_ALIAS_TYPES) || is(text, &["oid", "name"]))
                    && is(previous, &[":"]));
            let has_prefix = text.get(..3).is_some_and(|prefix| is(prefix, &["pg_"]));
            if is(text, &[PG_CATALOG, INFORMATION_SCHEMA])
                || (has_prefix && system_relations::find(&[text.to_ascii_lowercase()]).is_some())
            {
                words.has_relation_name = true;
                words.has_certain_relation |= is(previous, &["from", "join"]);
            }
        } else if text == "(" {
            words.has_function |= functions::needs_catalog(previous);
        } else if text == ")" {
            words.has_function |= is(previous, OID_ALIAS_TYPES);
        }
        previous = text;
    }
    words
}

/// A visitor that sorts the relations of a query.
#[derive(Default)]
struct Relations {
    cte_names: HashSet<String>,
    has_catalog: bool,
    has_other: bool,
}

impl Visitor for Relations {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.cte_names.extend(ctes.map(|cte| fold(&cte.alias.name)));
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<()> {
        if let Some(item) = NamedItem::relation(factor) {
            match identifiers::parts(item.name).as_slice() {
                [name] if self.cte_names.contains(name) => {}
                parts if system_relations::is_catalog_name(parts) => self.has_catalog = true,
                _ => self.has_other = true,
            }
        }
        ControlFlow::Continue(())
    }
}
