//! Warns about the statements that insert into a USER table, if only the migrator's account can then read the rows.

use kalam_link::core::quote;
use kalam_link::{Client, Json, SqlRequest, Transport};

use super::runner::print;
use super::script::Statement;
use super::steps::tokens;
use crate::script_parser::is_any_of;

/// Prints a warning for each USER table into which a committed statement has inserted only the migrator's rows.
pub async fn warn(client: &Client, statement: &Statement<'_>) {
    let first_value = async |sql: String| {
        let request = SqlRequest {
            sql,
            namespace_id: Some(statement.namespace.clone()),
            ..SqlRequest::default()
        };
        // The statement has committed, so the migration must not fail here.
        let response = client.request(request, Transport::Http).await.ok()?;
        let rows = response.results.into_iter().next()?.rows?;
        rows.into_iter().flatten().next()
    };
    // A copy from another USER table runs for every account.
    let may_be_copy = tokens(&statement.sql).any(|word| is_any_of(word, &["from"]));
    for table in inserted_tables(&statement.sql) {
        let definition = first_value(format!("SHOW CREATE TABLE {table}")).await;
        if !matches!(definition, Some(Json::String(sql)) if sql.starts_with("CREATE USER TABLE")) {
            continue;
        }
        let others = format!(
            "SELECT true FROM all_users({}) WHERE _user <> CURRENT_USER() LIMIT 1",
            quote::literal(&table)
        );
        if !may_be_copy || first_value(others).await.is_none() {
            print(&format!(
                "Warning: {} inserts into `{table}`, which is a USER table, so no other account can read those rows. \
                 Use CREATE SHARED TABLE for common rows, or EXECUTE AS USER to choose the account.",
                statement.place()
            ));
        }
    }
}

/// Returns the tables that an INSERT, a WITH query or CREATE TABLE … AS fills, as they are written.
fn inserted_tables(sql: &str) -> Vec<String> {
    let words = Vec::from_iter(tokens(sql));
    let is = |at: usize, any: &[&str]| words.get(at).is_some_and(|word| is_any_of(word, any));
    let name_at = |at: usize| match words.get(at..)? {
        [namespace, ".", table, ..] => Some(format!("{namespace}.{table}")),
        rest => rest.first().map(|table| (*table).to_owned()),
    };
    if is(0, &["insert", "with"]) {
        let inserts = (0..words.len()).filter(|at| is(*at, &["insert"]) && is(at + 1, &["into"]));
        return inserts.filter_map(|at| name_at(at + 2)).collect();
    }
    // The AS of a generated column is in parentheses.
    let mut depth = 0;
    let has_query = words.iter().any(|word| {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        depth == 0 && word.eq_ignore_ascii_case("as")
    });
    let has_rows = has_query && !is(words.len().saturating_sub(2), &["no"]);
    let keyword = (1..=2).find(|at| has_rows && is(0, &["create"]) && is(*at, &["table"]));
    Vec::from_iter(keyword.and_then(|at| name_at(at + if is(at + 1, &["if"]) { 4 } else { 1 })))
}
