//! Runs the statements of an import on KalamDB.

use std::time::Duration;

use kalam_link::{Client, ErrorCode, SqlRequest, SqlResponse, Transport};

use super::plan::Table;
use super::plan::{Plan, Stage, split_command};
use super::report::Report;
use crate::error::Error;
use crate::import_export::target_table::generated_columns;

/// The pause after the server has rejected a request because of its rate limit.
const RATE_LIMIT_PAUSE: Duration = Duration::from_millis(200);
/// The number of timeouts that a statement may have while its index is built. That is an hour with the default timeout.
const TIMEOUTS_MAX: usize = 120;

pub(super) struct Target<'a> {
    pub client: &'a Client,
    /// Whether an earlier run may have created an object already.
    pub is_resumed: bool,
}

impl Target<'_> {
    /// Runs the steps of a stage, and records a doubt about the subjects of those whose statement has failed or is missing.
    pub async fn run_stage(
        &self,
        plan: &Plan,
        stage: Stage,
        report: &mut Report,
    ) -> Result<(), Error> {
        let steps = Vec::from_iter(plan.steps.iter().filter(|step| {
            let exists = |name: &String| {
                let table = split_command(name).map_or(name.as_str(), |(_, table)| table);
                !report.absent_tables.contains(table)
            };
            step.stage == stage && (step.subjects.is_empty() || step.subjects.iter().any(exists))
        }));
        let mut pending = Vec::from_iter(
            steps
                .iter()
                .copied()
                .filter(|step| !report.is_lost(&step.object))
                .filter_map(|step| Some((step, step.sql.as_ref()?))),
        );
        // A view can read a later view, so failed steps are repeated as long as others succeed.
        let failures = loop {
            let (count, mut failures) = (pending.len(), Vec::new());
            for (step, sql) in std::mem::take(&mut pending) {
                let result = if stage == Stage::Validation {
                    execute(self.client, sql).await
                } else {
                    self.create(sql).await
                };
                match result {
                    Ok(_) if stage == Stage::Access => {}
                    // Such a notice names its policy, which can be any policy that reads the step's table.
                    Ok(notices) if stage == Stage::Review => notices
                        .iter()
                        .for_each(|notice| report.differ("policies", notice)),
                    Ok(notices) => notices
                        .iter()
                        .for_each(|notice| report.differ(&step.object, notice)),
                    Err(error) if !super::report::is_rejection(&error) => return Err(error),
                    Err(error) => {
                        pending.push((step, sql));
                        failures.push((step, error));
                    }
                }
            }
            if stage != Stage::Code || pending.len() == count {
                break failures;
            }
        };
        let mut missing = Vec::new();
        for (step, error) in failures {
            if stage == Stage::Validation && has_code(&error, ErrorCode::StatementTimeout) {
                report.differ(
                    &step.object,
                    "it stays NOT VALID, because checking the copied rows has timed out",
                );
            } else {
                report.lose_for(&step.object, error)?;
                missing.push(step);
            }
        }
        for step in steps {
            step.difference
                .iter()
                .for_each(|difference| report.differ(&step.object, difference));
            if let Some(loss) = &step.loss {
                report.lose(&step.object, loss.clone());
                missing.extend(step.sql.is_none().then_some(step));
            }
        }
        for step in missing {
            for subject in &step.subjects {
                report.doubt(subject, format!("the {} is not imported", step.object));
            }
        }
        Ok(())
    }

    /// Creates a table, and returns it with its generated columns last. If KalamDB rejects the expression of a generated column,
    /// the table gets ordinary columns instead.
    pub async fn create_table(&self, table: &Table, report: &mut Report) -> Result<Table, Error> {
        let (mut copied, created) = (table.clone(), self.create(&table.definition()).await);
        if table
            .columns
            .iter()
            .all(|column| column.generation.is_none())
        {
            return created.map(|_| copied);
        }
        copied
            .columns
            .iter_mut()
            .for_each(|column| column.generation = None);
        if created.as_ref().is_err_and(super::report::is_rejection) {
            self.create(&copied.definition()).await?;
        }
        let generated =
            generated_columns(self.client, (table.namespace.clone(), table.table.clone())).await?;
        if generated.is_empty() {
            let reason = created
                .err()
                .map(|error| format!(" ({error})"))
                .unwrap_or_default();
            report.lose_generated(&table.name, format!("they keep their values, but are no longer generated{reason}; compute them in a BEFORE trigger"));
        } else {
            copied.columns.clone_from(&table.columns);
            copied
                .columns
                .sort_by_key(|column| column.generation.is_some());
        }
        Ok(copied)
    }

    /// Runs a statement that creates an object, and returns its notices. The build of an index continues after a timeout, so the
    /// statement is then repeated.
    pub async fn create(&self, sql: &str) -> Result<Vec<String>, Error> {
        let mut timeouts = 0;
        loop {
            match execute(self.client, sql).await {
                Err(error)
                    if has_code(&error, ErrorCode::StatementTimeout) && timeouts < TIMEOUTS_MAX =>
                {
                    timeouts += 1
                }
                Err(error)
                    if has_code(&error, ErrorCode::AlreadyExists)
                        && (self.is_resumed || timeouts > 0) =>
                {
                    return Ok(Vec::new());
                }
                other => return other,
            }
        }
    }
}

/// Runs a statement, and returns its notices.
pub(super) async fn execute(client: &Client, sql: &str) -> Result<Vec<String>, Error> {
    Ok(query(client, sql)
        .await?
        .results
        .into_iter()
        .flat_map(|result| result.notices)
        .map(|notice| notice.message)
        .collect())
}

pub(super) async fn query(client: &Client, sql: &str) -> Result<SqlResponse, Error> {
    let request = SqlRequest {
        sql: sql.to_owned(),
        ..SqlRequest::default()
    };
    loop {
        if let Some(response) =
            unless_rate_limited(client.request(request.clone(), Transport::Http).await).await?
        {
            return Ok(response);
        }
    }
}

/// Returns `None`, after a pause, if the request should be sent again.
pub(super) async fn unless_rate_limited<T>(
    result: Result<T, kalam_link::Error>,
) -> Result<Option<T>, Error> {
    match result.map_err(Error::from) {
        Err(error) if has_code(&error, ErrorCode::RateLimitExceeded) => {
            tokio::time::sleep(RATE_LIMIT_PAUSE).await;
            Ok(None)
        }
        other => other.map(Some),
    }
}

pub(super) fn has_code(error: &Error, code: ErrorCode) -> bool {
    matches!(error, Error::Link(error) if error.code() == Some(code.as_str()))
}
