//! Runs one random transaction on both servers, statement by statement.

use super::connection::{Connection, Outcome, compare, describe, run};
use super::ending::Fault;
use super::observers::{self, ExpectedReads, Reader, Subscription};
use super::templates::Sql;
use super::{Model, ROOT, USERS, ending};
use crate::stress::Checked;

const STATEMENTS_MAX: usize = 10;

const DUMP: &str = "SHOW CREATE NAMESPACE app";

/// A transaction that is open on both servers.
pub struct Transaction<'a> {
    pub model: &'a Model,
    /// The key of the transaction's row in `history`, which shows whether it has committed.
    pub id: u64,
    pub node: usize,
    pub kalam: Connection,
    /// Whether DDL has made it a schema transaction.
    pub holds_locks: bool,
    /// Whether an error has aborted it.
    pub has_failed: bool,
    savepoints: Vec<u64>,
}

/// Runs a transaction beside a reader and a subscriber, and checks what those have seen.
pub async fn run_one(model: &Model, fault: Fault) -> Checked {
    let database = &model.database;
    let dump = database.rows(&database.root, DUMP).await?;
    let subscription = Subscription::start(model).await;
    let mut transaction = Transaction::begin(model).await?;
    let (before, reader) = (model.expected_reads().await, Reader::default());
    let work = async {
        let ended = async {
            transaction.run_statements().await?;
            observers::read_beside_open_transaction(model, &before).await?;
            ending::end(&transaction, fault, &before).await
        };
        let ended = ended.await;
        reader.stop();
        ended
    };
    let (ended, reads) = tokio::join!(work, reader.read_until_stopped(model));
    let ended = ended?;
    let expected = ExpectedReads {
        before: &before,
        after: ended.reads.as_deref().unwrap_or(&before),
    };
    expected.check_reads(model, &reads, ended.fault)?;
    subscription.check(&expected, &ended).await?;
    if ended.reads.is_none() {
        let later = database.rows(&database.root, DUMP).await?;
        if without_counters(&later) != without_counters(&dump) {
            return Err(format!(
                "a rollback has changed the dump\n  before: {dump}\n  after:  {later}"
            ));
        }
    }
    Ok(())
}

/// Returns the statements of a dump, except for those with a serial counter, which a rollback does not lower.
fn without_counters(dump: &serde_json::Value) -> Vec<String> {
    let statements = dump.as_array().unwrap().iter().map(ToString::to_string);
    statements.filter(|sql| !sql.contains("RESTART")).collect()
}

impl<'a> Transaction<'a> {
    async fn begin(model: &'a Model) -> Checked<Self> {
        let node = model.random_node();
        let mut transaction = Self {
            model,
            id: model.next_id(),
            node,
            kalam: model.connect_to(node, ROOT).await?,
            holds_locks: false,
            has_failed: false,
            savepoints: Vec::new(),
        };
        model.note(format!("\n-- on node {node}"));
        transaction.run_text("BEGIN").await?;
        Ok(transaction)
    }

    async fn run_statements(&mut self) -> Checked {
        let model = self.model;
        // Some migrators write their history first, and others last.
        let history = format!("INSERT INTO history VALUES ({}, 'committed')", self.id);
        let is_history_first = model.one_in(2);
        if is_history_first {
            self.run_text(&history).await?;
        }
        for _ in 0..=model.below(STATEMENTS_MAX) {
            self.run_random_step().await?;
            if self.has_failed {
                let Some(name) = self.savepoints.last() else {
                    return Ok(());
                };
                self.run_text(&format!("ROLLBACK TO s{name}")).await?;
            }
        }
        if !is_history_first {
            self.run_text(&history).await?;
        }
        Ok(())
    }

    async fn run_random_step(&mut self) -> Checked {
        let model = self.model;
        match model.below(16) {
            0 | 1 => self.set_savepoint().await,
            2 | 3 if !self.savepoints.is_empty() => {
                let at = model.below(self.savepoints.len());
                let name = self.savepoints[at];
                let (command, kept) = model.pick(&[("ROLLBACK TO", at + 1), ("RELEASE", at)]);
                self.savepoints.truncate(kept);
                self.run_text(&format!("{command} s{name}")).await
            }
            4 => self.take_ticket().await,
            5..=7 => self.run_mostly_valid(&model.templates.state).await,
            _ => self.run_mostly_valid(&model.templates.statements).await,
        }
    }

    async fn set_savepoint(&mut self) -> Checked {
        let name = self.model.next_id();
        self.savepoints.push(name);
        self.run_text(&format!("SAVEPOINT s{name}")).await
    }

    /// Draws a serial number. No statement may get it again, even after a rollback.
    async fn take_ticket(&mut self) -> Checked {
        let sql = "INSERT INTO tickets (note) VALUES ('') RETURNING id";
        let outcome = self.kalam.run(sql).await;
        self.model.note(format!("{sql}; -- {outcome:?}"));
        if self.is_rejection(&outcome) {
            self.has_failed = true;
            return Ok(());
        }
        let rows = outcome.map_err(|failure| format!("{sql}: {failure}"))?;
        match self.model.tickets.borrow_mut().insert(rows[0].clone()) {
            true => Ok(()),
            false => Err(format!("the serial number {} was returned twice", rows[0])),
        }
    }

    /// Skips most of the statements that PostgreSQL rejects, because most templates need an earlier statement.
    async fn run_mostly_valid(&mut self, templates: &[String]) -> Checked {
        let model = self.model;
        loop {
            let sql = model.draw_any(templates);
            if let Err(failure) = model.try_on_postgres(ROOT, &sql.postgres).await {
                // Class 42 means an unknown or duplicate name.
                if !model.one_in(if failure.code.starts_with("42") {
                    20
                } else {
                    2
                }) {
                    continue;
                }
                if !model.one_in(4) {
                    self.set_savepoint().await?;
                }
            }
            let has_writer = self.holds_locks && model.one_in(3);
            return self.run_step(&sql, has_writer).await;
        }
    }

    async fn run_text(&mut self, text: &str) -> Checked {
        let sql = Sql {
            kalam: text.to_owned(),
            postgres: text.to_owned(),
        };
        self.run_step(&sql, false).await
    }

    async fn run_step(&mut self, sql: &Sql, has_writer: bool) -> Checked {
        let model = self.model;
        let write = async {
            match has_writer {
                true => write_concurrently(model).await,
                false => Ok(None),
            }
        };
        let (outcome, written) = tokio::join!(self.kalam.run(&sql.kalam), write);
        model.note(format!("{}; -- {}", sql.kalam, describe(&outcome)));
        self.has_failed = outcome.is_err();
        self.holds_locks |= sql.is_ddl() && !self.has_failed;
        if let Some((user, write, count)) = written? {
            // An error without a savepoint releases the locks, so the write may have run before or after it.
            let is_aborted = self.has_failed && self.savepoints.is_empty();
            if is_aborted {
                let restart = model.postgres[ROOT].batch_execute("ROLLBACK; BEGIN");
                restart.await.unwrap();
            }
            model.count("writes beside a statement");
            let expected = run(&model.postgres[user], &write.postgres).await;
            compare(&write.kalam, &count, &expected)?;
            if is_aborted {
                return Ok(());
            }
        }
        if self.is_rejection(&outcome) {
            return Ok(());
        }
        let expected = run(&model.postgres[ROOT], &sql.postgres).await;
        model.count(match self.has_failed {
            true => "failed statements",
            false => "successful statements",
        });
        match &outcome {
            // KalamDB does not tell an unknown type from an unsupported one.
            Err(failure) if failure.code == "0A000" && expected.is_err() => Ok(()),
            _ => compare(&sql.kalam, &outcome, &expected),
        }
    }

    /// Returns whether the outcome is a documented rejection of a statement that PostgreSQL may accept.
    pub fn is_rejection(&self, outcome: &Outcome) -> bool {
        let Err(failure) = outcome else {
            return false;
        };
        let mut rejections = self.model.templates.rejections.iter();
        let rejection = rejections.find(|part| failure.message.contains(part.as_str()));
        if let Some(part) = rejection {
            self.model.count(&format!("rejections: {part}"));
        }
        rejection.is_some()
    }
}

/// Sends a user's write while the transaction runs a statement, and returns the write if it has changed rows. That is only possible
/// before the transaction locks the table, so PostgreSQL must run the write before that statement.
async fn write_concurrently(model: &Model) -> Checked<Option<(&'static str, Sql, Outcome)>> {
    let (user, sql) = (
        model.pick(&USERS),
        model.draw_any(&model.templates.concurrent_writes),
    );
    let kalam = model.connect(user).await?;
    let timeout = kalam.run("SET statement_timeout = 150").await;
    timeout.map_err(|failure| failure.to_string())?;
    let outcome = kalam.run(&sql.kalam).await;
    model.note(format!(
        "-- beside the next statement, {user}: {} -- {}",
        sql.kalam,
        describe(&outcome)
    ));
    match &outcome {
        Err(failure) if failure.is_outage() || failure.code.starts_with("XX") => {
            Err(format!("a concurrent write failed: {failure}"))
        }
        Ok(count) if *count != ["0"] => Ok(Some((user, sql, outcome))),
        _ => Ok(None),
    }
}
