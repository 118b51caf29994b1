//! Warns about the steps that insert into a USER table, because only the migrator's account can then read the rows.

use kalam_link::core::statements::split;
use kalam_link::{SqlRequest, Transport};

use super::step_request::StepRequest;
use super::steps::tokens;

/// Returns a warning for each USER table into which an applied step has inserted.
pub async fn warnings(request: &StepRequest<'_>) -> Vec<String> {
    let (step, mut warnings) = (request.step, Vec::new());
    let mut tables = Vec::new();
    for statement in split(&step.sql) {
        tables.extend(inserted_table(statement.text));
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

/// Returns the table of an INSERT as it is written.
fn inserted_table(sql: &str) -> Option<String> {
    let words = Vec::from_iter(tokens(sql).take(5));
    let (insert, name) = match words[..] {
        [insert, _, namespace, ".", table] => (insert, format!("{namespace}.{table}")),
        [insert, _, table, ..] => (insert, table.to_owned()),
        _ => return None,
    };
    insert.eq_ignore_ascii_case("insert").then_some(name)
}
