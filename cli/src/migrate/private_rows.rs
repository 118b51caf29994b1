//! Warns about the steps that insert into a USER table, because only the migrator's account can then read the rows.

use kalam_link::core::statements::split;
use kalam_link::{SqlRequest, Transport};

use super::step_request::StepRequest;
use super::steps::tokens;
use crate::script_parser::is_any_of;

/// Returns a warning for each USER table into which an applied step has inserted.
pub async fn warnings(request: &StepRequest<'_>) -> Vec<String> {
    let (step, mut warnings) = (request.step, Vec::new());
    let mut tables = Vec::new();
    for statement in split(&step.sql) {
        tables.extend(inserted_tables(statement.text));
    }
    tables.dedup();
    for table in tables {
        let show = SqlRequest {
            sql: format!("SHOW CREATE TABLE {table}"),
            namespace_id: step.namespace.clone(),
            ..SqlRequest::default()
        };
        // The step has committed, so the migration must not fail here.
        let Ok(response) = request.history.client.request(show, Transport::Http).await else {
            continue;
        };
        let rows = response
            .results
            .into_iter()
            .filter_map(|result| result.rows);
        if (rows.flatten().flatten()).any(|sql| {
            sql.as_str()
                .is_some_and(|sql| sql.starts_with("CREATE USER TABLE"))
        }) {
            warnings.push(format!(
                "Warning: {} inserts into `{table}`, which is a USER table, so no other account can read those rows. \
                 Use CREATE SHARED TABLE for common rows, or EXECUTE AS USER to choose the account.",
                request.migration.place(step)
            ));
        }
    }
    warnings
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
