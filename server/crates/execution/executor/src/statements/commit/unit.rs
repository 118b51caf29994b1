//! The kinds of work that commit as one command, and how each kind is evaluated for an attempt.

use kalam_engine::ReadView;
use kalam_engine::cluster::BoxFuture;
use kalam_model::connector::SourceStep;
use kalam_model::{JobStep, Read, TableDef};
use kalam_query::prepared::statement_cache::StatementCache;
use kalam_query::request::idempotency::WriteResult;
use kalam_query::request::replay_list::ReplayList;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query::write_set::{SealedWrites, WriteBudget, WriteSet};
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::transaction::TransactionModes;
use kalam_sql::statement::Statement;
use kalam_store::LastSeqs;

use super::retry::UnitKind;
use crate::statements::dml::{self, PendingResult, Step};
use crate::statements::transaction::{StepResult, Transaction, merged, one_request, replay};
use crate::statements::{agent, schedules};

/// The statements that commit atomically.
#[derive(Clone, Copy)]
pub(crate) enum CommitUnit<'a> {
    /// One autocommit statement.
    Statement(&'a Step<'a>),
    /// The statement of EXECUTE FOR ALL USERS for one user, which `job` applies at most once to `table`.
    ForAllUsers {
        step: &'a Step<'a>,
        job: &'a str,
        table: &'a TableDef,
    },
    /// The statements for a batch of Kafka records, which are applied to `table` only if `offsets` are the source's next ones.
    Source {
        steps: &'a [Step<'a>],
        offsets: &'a SourceStep,
        table: &'a TableDef,
    },
    /// The autocommit statement of a schedule, which is applied only if `offsets` are the schedule's next ones.
    Schedule {
        step: &'a Step<'a>,
        offsets: &'a SourceStep,
    },
    /// BEGIN … COMMIT within one request. The client has seen no result, so a retry may change the results.
    Request {
        steps: &'a [Step<'a>],
        modes: TransactionModes,
    },
    /// The statement of an agent with its journal rows, or UNDO RUN. It is never forwarded.
    Run(&'a Step<'a>),
    /// Autocommit statements that share a commit. An attempt may have the results of only the first ones.
    Merged(&'a [Step<'a>]),
    /// A transaction that spanned requests. A retry runs its replay list, and must reproduce every result.
    Session {
        replay_list: &'a ReplayList,
        cache: &'a StatementCache,
    },
}

/// The outcome of evaluating a unit on one snapshot.
pub(crate) struct Attempt {
    pub write_set: WriteSet,
    /// The result of each step.
    pub results: Vec<PendingResult>,
    /// The reads that must be unchanged since `as_of`.
    pub reads: Vec<Read>,
    pub as_of: LastSeqs,
    /// Whether an autocommit statement has run routines in a transaction. It has then checked its constraints, so only a
    /// concurrent write can make it violate one, and a routine may handle that in the next attempt.
    pub has_run_routines: bool,
}

impl Attempt {
    pub(super) fn changes_a_row(&self) -> bool {
        self.results.iter().any(|result| result.row_count > 0)
    }
}

impl<'a> CommitUnit<'a> {
    /// Returns the statements whose results the client has not received yet.
    pub(super) fn steps(self) -> &'a [Step<'a>] {
        match self {
            Self::Statement(step)
            | Self::Run(step)
            | Self::ForAllUsers { step, .. }
            | Self::Schedule { step, .. } => std::slice::from_ref(step),
            Self::Request { steps, .. } | Self::Source { steps, .. } | Self::Merged(steps) => steps,
            Self::Session { .. } => &[],
        }
    }

    /// Returns whether the unit is an autocommit statement without writes in WITH.
    pub(super) fn is_single_write(self) -> bool {
        matches!(self, Self::Statement(step) | Self::ForAllUsers { step, .. } if !matches!(step.statement, Statement::CteWrites(_)))
    }

    pub(super) const fn kind(self) -> UnitKind {
        match self {
            Self::Statement(_)
            | Self::ForAllUsers { .. }
            | Self::Schedule { .. }
            | Self::Merged(_) => UnitKind::Autocommit,
            Self::Request { .. } | Self::Source { .. } | Self::Run(_) => UnitKind::Request,
            Self::Session { .. } => UnitKind::Session,
        }
    }

    pub(super) fn is_transaction(self) -> bool {
        self.kind() != UnitKind::Autocommit
    }

    pub(super) const fn can_read_previews(self) -> bool {
        matches!(self, Self::Statement(_) | Self::Request { .. })
    }

    /// Adds the step's number to an error that occurred inside a transaction.
    pub(super) fn with_step_number(self, error: Error, index: usize) -> Error {
        match self {
            Self::Request { .. } => one_request::numbered(error, index),
            Self::Statement(_)
            | Self::ForAllUsers { .. }
            | Self::Source { .. }
            | Self::Merged(_)
            | Self::Schedule { .. }
            | Self::Run(_)
            | Self::Session { .. } => error,
        }
    }

    /// Evaluates the statements on a preview, or else on the current state of the database.
    #[inline]
    pub(super) async fn evaluate(
        self,
        env: &StatementEnv<'_>,
        preview: Option<ReadView>,
    ) -> Result<Attempt, Error> {
        match self {
            Self::Statement(step)
            | Self::ForAllUsers { step, .. }
            | Self::Schedule { step, .. } => evaluate_statement(step, preview).await,
            Self::Request { steps, modes } => {
                let (transaction, results) =
                    Box::pin(one_request::evaluate(env, steps, modes, preview)).await?;
                transaction.into_attempt(env, results)
            }
            Self::Source { steps, .. } => {
                let modes = TransactionModes::default();
                let (transaction, results) =
                    Box::pin(one_request::evaluate(env, steps, modes, preview)).await?;
                transaction.into_attempt(env, results)
            }
            Self::Run(step) => {
                let evaluating: BoxFuture<'_, _> = Box::pin(agent::evaluate(step));
                evaluating.await
            }
            Self::Merged(steps) => {
                let (transaction, results) = Box::pin(merged::evaluate(env, steps)).await?;
                transaction.into_attempt(env, results)
            }
            Self::Session { replay_list, cache } => {
                let transaction = Box::pin(replay::replay(env, replay_list, cache)).await?;
                transaction.into_attempt(env, Vec::new())
            }
        }
    }

    /// Returns the record that a job of EXECUTE FOR ALL USERS stores with the unit's rows.
    pub(super) fn job_step(self, results: &[WriteResult]) -> Option<Box<JobStep>> {
        let Self::ForAllUsers { step, job, .. } = self else {
            return None;
        };
        Some(Box::new(JobStep {
            job: job.to_owned(),
            user: step.env.caller.user.clone(),
            rows: results.iter().map(|result| result.row_count).sum(),
        }))
    }

    /// Returns the offsets that a source stores, even if the unit changes no row.
    pub(super) fn source_step(self) -> Option<Box<SourceStep>> {
        match self {
            Self::Source { offsets, .. } | Self::Schedule { offsets, .. } => {
                Some(Box::new(offsets.clone()))
            }
            _ => None,
        }
    }

    /// Returns the outcome if `apply` has ignored the write.
    pub(super) fn ignored(self) -> Result<Vec<StatementResult>, Error> {
        match self {
            // The job has finished, or has changed this user through another attempt.
            Self::ForAllUsers { .. } => Ok(Vec::new()),
            Self::Schedule { .. } | Self::Source { .. } => Err(Error::Conflict),
            _ => Err(Error::internal("a write was ignored")),
        }
    }

    pub fn write_results(
        self,
        results: Vec<PendingResult>,
        sealed: &SealedWrites,
    ) -> Result<Vec<WriteResult>, Error> {
        if let Self::Schedule { .. } = self {
            for write in &sealed.writes {
                schedules::check_scope(&write.scope)?;
            }
        }
        // Each attempt resolves the table's name, which another table may have taken since the job started.
        if let Self::ForAllUsers { table, .. } | Self::Source { table, .. } = self
            && !sealed.writes.is_empty()
            && sealed
                .writes
                .iter()
                .all(|write| write.table != table.number)
        {
            return Err(Error::TableNotFound {
                name: table.id.to_string(),
                hint: None,
            });
        }
        results
            .into_iter()
            .zip(self.steps())
            .map(|(pending, step)| pending.into_write_result(&step.env.caller.user, sealed))
            .collect()
    }
}

/// Evaluates an autocommit statement. A plain INSERT needs no read view, because the engine checks for duplicate keys
/// when it applies the command.
#[inline]
async fn evaluate_statement(step: &Step<'_>, preview: Option<ReadView>) -> Result<Attempt, Error> {
    // Only a transaction validates the reads of an assertion.
    if matches!(step.statement, Statement::Call(_)) || step.prepared.parsed.has_assertion {
        return Box::pin(evaluate_with_routines(step, preview)).await;
    }
    let state = step.env.state;
    let is_plain = matches!(step.statement, Statement::Insert(insert) if insert.conflict.is_none());
    let read_view = (preview.clone()).or_else(|| (!is_plain).then(|| ReadView::now(&state.engine)));
    let budget = WriteBudget::new(state.limits.command_bytes_max);
    let mut write_set = WriteSet::new(read_view.clone(), budget);
    let env = StatementEnv {
        read_view,
        ..step.env.clone()
    };
    let result = dml::evaluate_step(&Step { env, ..*step }, &mut write_set).await;
    let notices = match write_set.triggers.take() {
        Some(fired) if fired.needs_transaction => {
            return Box::pin(evaluate_with_routines(step, preview)).await;
        }
        fired => fired.map(|fired| fired.notices).unwrap_or_default(),
    };
    let mut result = result?;
    result.notices = notices;
    Ok(Attempt {
        write_set,
        results: vec![result],
        reads: Vec::new(),
        as_of: LastSeqs::default(),
        has_run_routines: false,
    })
}

async fn evaluate_with_routines(
    step: &Step<'_>,
    preview: Option<ReadView>,
) -> Result<Attempt, Error> {
    let (mut transaction, env) = (Transaction::autocommit().on(preview), step.env.clone());
    let StepResult::Pending(result) = transaction.run(Step { env, ..*step }).await? else {
        return Err(Error::internal("expected a write statement"));
    };
    transaction.into_attempt(&step.env, vec![result])
}
