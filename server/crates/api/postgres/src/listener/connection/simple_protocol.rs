//! The simple query protocol, in which one message has any number of statements and no parameters.
//!
//! Statements that differ only in literals share one prepared [`Template`]. It is prepared only after one of them has
//! succeeded, so a unique statement is not compiled twice, and an invalid one gets its error from the client's own text.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use super::Connection;
use super::run_statement::{Fetch, Position};
use crate::listener::statement::{Statement, TemplateStatus};
use crate::protocol::command::{Action, Effect};
use crate::protocol::template::{self, Template};
use crate::protocol::{Error, Formats};

/// The SQLSTATE classes of errors that do not depend on the statement, such as a cancellation or a rate limit.
const TRANSIENT_CLASSES: [&str; 5] = ["08", "25", "40", "53", "57"];

impl Connection {
    pub(super) async fn simple_query(&mut self, text: &str) -> Result<(), Error> {
        let Some(Template { sql, literals }) = Template::of(text) else {
            return self.run_text(text).await;
        };
        let key = self.cache_key(sql, Vec::new());
        let version = self.catalog().version();
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((&key, version));
        match self.context.templates.get(&hash) {
            None => {
                self.run_text(text).await?;
                self.context.templates.insert(hash, TemplateStatus::Valid);
                return Ok(());
            }
            Some(TemplateStatus::Valid) => match self.prepare(key).await {
                Ok(statement) if is_shareable(&statement) => {
                    if let Some(values) = template::values(&literals, &statement.parameters) {
                        let sent = self.respond(&statement, &values, Position::Last).await;
                        return sent.map_err(|error| self.log_failure(Some(&*statement), error));
                    }
                }
                Err(error) if TRANSIENT_CLASSES.contains(&&error.code[..2]) => return Err(error),
                _ => (self.context.templates).insert(hash, TemplateStatus::NeedsLiterals),
            },
            Some(TemplateStatus::NeedsLiterals) => {}
        }
        self.run_text(text).await
    }

    async fn run_text(&mut self, text: &str) -> Result<(), Error> {
        let statements = self.split(text).await?;
        if statements
            .iter()
            .any(|statement| statement.command.parameters > 0)
        {
            return Err(kalam_sql::Error::MissingParameter { index: 1 }.into());
        }
        for (index, statement) in statements.iter().enumerate() {
            let position = if index + 1 == statements.len() {
                Position::Last
            } else {
                Position::BeforeOthers
            };
            let sent = self.respond(statement, &[], position).await;
            sent.map_err(|error| self.log_failure(Some(statement), error))?;
        }
        Ok(())
    }

    /// Runs a statement and sends its whole result.
    async fn respond(
        &mut self,
        statement: &Statement,
        values: &[Option<String>],
        position: Position,
    ) -> Result<(), Error> {
        let (formats, had_failed) = (Formats::default(), self.transaction.has_failed);
        let fetch = Fetch::All(&formats, None);
        let mut rows = self.run(statement, values, position, fetch).await?;
        let columns = Arc::clone(&rows.columns);
        if !columns.is_empty() {
            self.client.output().describe(&columns, &formats)?;
        }
        let sent = rows
            .send(&mut self.client, u64::MAX, |output, row| {
                output.data_row(row, &columns, &formats)
            })
            .await?;
        if position == Position::Last {
            self.commit_implicit().await?;
        }
        self.complete(statement, sent + rows.affected, had_failed)
    }
}

/// Returns whether a template is a plain query or write. Routines and catalog queries infer types by their own rules.
fn is_shareable(statement: &Statement) -> bool {
    let action = &statement.command.action;
    statement.is_for_executor() && matches!(action, Action::Execute(Effect::Read | Effect::Write))
}
