//! Lists the functions that a query can call, so that each of them can be compared with PostgreSQL.

use std::collections::BTreeSet;

use datafusion::execution::SessionStateDefaults;

use super::functions::{aggregate_functions, scalar_functions};
use super::syntax::function_calls::rewritten_names;

/// Returns the names and aliases of all functions, except those that `kalam-planner` defines for each statement.
#[must_use]
pub fn function_names() -> BTreeSet<String> {
    let shared = kalam_sql::functions::all().flat_map(|function| function.names());
    let mut names: BTreeSet<String> = shared.chain(rewritten_names()).map(str::to_owned).collect();
    let mut add = |name: &str, aliases: &[String]| {
        names.insert(name.to_owned());
        names.extend(aliases.iter().cloned());
    };
    for function in scalar_functions() {
        add(function.name(), function.aliases());
    }
    for function in aggregate_functions() {
        add(function.name(), function.aliases());
    }
    for function in SessionStateDefaults::default_window_functions() {
        add(function.name(), function.aliases());
    }
    for function in SessionStateDefaults::default_higher_order_functions() {
        add(function.name(), function.aliases());
    }
    for function in SessionStateDefaults::default_table_functions() {
        add(function.name(), &[]);
    }
    names
}
