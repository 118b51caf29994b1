//! Runs the SQL statements of a body, and holds the state that nested calls share.

use std::time::{Duration, Instant};

use kalam_engine::cluster::BoxFuture;
use kalam_link_core::BytesEncoding;
use kalam_link_core::diagnostics::{Notice, Severity};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::read::source_rows::SourceRows;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::{Error, OutputMemory};
use kalam_routines::values::{Column, Rows};
use kalam_sql::ast;
use kalam_sql::statement::Statement;
use kalam_store::Reader as _;

use crate::statements::all_users;
use crate::statements::dml::{PendingResult, Step, WritePart};
use crate::statements::transaction::Transaction;

/// The number of notices that a statement returns, and the length of each.
const NOTICES_MAX: usize = 100;
const NOTICE_BYTES_MAX: usize = 8 << 10;

/// The time for which a routine keeps a thread that all requests share.
const TIME_SLICE: Duration = Duration::from_micros(250);

/// The memory that a call or a queue of triggers may use without a reservation.
pub(super) const UNRESERVED_BYTES_MAX: usize = 256 << 10;

/// A function that runs any statement in autocommit mode.
pub(crate) type RunStatement =
    for<'a> fn(&'a StatementEnv<'a>, &'a Prepared) -> BoxFuture<'a, Result<StatementResult, Error>>;

/// The destination of a body's writes.
pub(super) enum Writes<'t> {
    /// The body reads the view of its environment.
    Forbidden,
    Transaction(&'t mut Transaction),
    Autocommit(RunStatement),
}

/// The rows that a body needs from a query.
#[derive(Clone, Copy)]
pub(super) enum Wanted {
    Count,
    First(usize),
}

/// The connection of running bodies to the database.
pub(super) struct Host<'t> {
    pub writes: Writes<'t>,
    pub notices: Vec<Notice>,
    /// Whether all errors are redacted, because one would roll back a definer's write, and could still show its result.
    pub redacts_errors: bool,
    /// Whether the next statement that misses other users' rows adds the notice about them.
    pub reports_missed_rows: bool,
    /// Whether the program can store what its queries read, so that they must not miss other users' rows.
    pub may_write: bool,
    /// Set if the program is a client's write, whose result is returned as it is.
    pub client_write: Option<ClientWrite>,
    /// Set if that write is a part of a large write. Its routines cannot write.
    pub part: Option<&'t mut WritePart>,
    last_yield: Instant,
}

/// The result of a client's INSERT, UPDATE or DELETE, and the encoding that the client has requested for it.
pub(super) struct ClientWrite {
    pub bytes: BytesEncoding,
    pub result: Option<PendingResult>,
}

impl<'t> Host<'t> {
    pub fn new(writes: Writes<'t>) -> Self {
        Self {
            writes,
            notices: Vec::new(),
            redacts_errors: false,
            reports_missed_rows: false,
            may_write: false,
            client_write: None,
            part: None,
            last_yield: Instant::now(),
        }
    }

    /// Counts the transaction's writes towards the query memory, because a loop can make more than any request has.
    pub fn reserve_writes(&mut self, env: &StatementEnv<'_>) -> Result<(), Error> {
        let Writes::Transaction(transaction) = &mut self.writes else {
            return Ok(());
        };
        let bytes = transaction.memory_bytes();
        reserve(env, &mut transaction.routine_memory, bytes)
    }

    /// Lets other requests run after each time slice, and enforces the statement's timeout.
    #[inline]
    pub async fn pace(&mut self, env: &StatementEnv<'_>) -> Result<(), Error> {
        if self.last_yield.elapsed() > TIME_SLICE {
            env.check_time()?;
            tokio::task::yield_now().await;
            self.last_yield = Instant::now();
        }
        Ok(())
    }

    pub async fn run(
        &mut self,
        env: StatementEnv<'_>,
        prepared: &Prepared,
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        // In a migration, even a routine that only reads can be the guard of a later statement.
        if let query @ Statement::Select(_) = &prepared.parsed.statement
            && (self.may_write
                || env.state.engine.is_private()
                || all_users::own_rows::means_all_users(&env)?)
        {
            all_users::own_rows::check(&env, prepared, query)?;
        }
        let notice_env = self.reports_missed_rows.then(|| Box::new(env.clone()));
        let rows = self.run_statement(env, prepared, wanted).await?;
        if let Some(env) = notice_env
            && let Some(message) = all_users::notice::of_statement(&env, prepared, rows.count)
        {
            self.reports_missed_rows = false;
            let severity = Severity::Notice;
            add_notice(&mut self.notices, Notice { severity, message });
        }
        Ok(rows)
    }

    async fn run_statement(
        &mut self,
        mut env: StatementEnv<'_>,
        prepared: &Prepared,
        wanted: Wanted,
    ) -> Result<Rows, Error> {
        env.routines.is_top_level = false;
        if let Writes::Transaction(transaction) = &self.writes {
            transaction.pin_view(&mut env);
        }
        // From here on, the transaction is serializable.
        if let Some(log) = env
            .read_view
            .as_ref()
            .and_then(|view| view.snapshot.read_log())
        {
            log.track_everything();
        }
        let client_write = self
            .client_write
            .as_mut()
            .filter(|_| env.caller.routine.is_none());
        if let Some(write) = &client_write {
            env.meta.settings.bytes = write.bytes;
        }
        let mut result = match (&prepared.parsed.statement, &mut self.writes) {
            (Statement::Select(query), _) => return select(&env, prepared, query, wanted).await,
            (_, Writes::Transaction(transaction)) => {
                transaction.write_nested(&Step::new(env, prepared)).await?
            }
            (_, Writes::Autocommit(run)) => {
                let mut result = run(&env, prepared).await?;
                std::mem::take(&mut result.notices)
                    .into_iter()
                    .for_each(|notice| add_notice(&mut self.notices, notice));
                PendingResult::from_result(result)
            }
            (_, Writes::Forbidden) => match &mut self.part {
                Some(part) if client_write.is_some() => {
                    part.evaluate(&Step::new(env, prepared), None).await?
                }
                _ => return Err(super::definition_checks::write_in_before_trigger()),
            },
        };
        std::mem::take(&mut result.notices)
            .into_iter()
            .for_each(|notice| add_notice(&mut self.notices, notice));
        let Some(write) = client_write else {
            return result.returned_values();
        };
        let count = write.result.insert(result).row_count;
        Ok(Rows {
            count,
            ..Rows::default()
        })
    }
}

async fn select(
    env: &StatementEnv<'_>,
    prepared: &Prepared,
    query: &ast::Query,
    wanted: Wanted,
) -> Result<Rows, Error> {
    let mut source = SourceRows::open_prepared(env, prepared, query).await?;
    let mut result = Rows::new(Column::of_fields(source.fields()), Vec::new());
    while let Some(mut batch) = source.next_batch(env).await? {
        result.count += batch.len() as u64;
        let Wanted::First(rows_max) = wanted else {
            batch.iter().for_each(|row| source.discard(row));
            continue;
        };
        result.rows.append(&mut batch);
        if result.rows.len() >= rows_max {
            break;
        }
    }
    Ok(result)
}

/// Counts `bytes` towards the query memory of the statement's user.
pub(super) fn reserve(
    env: &StatementEnv<'_>,
    memory: &mut Option<OutputMemory>,
    bytes: usize,
) -> Result<(), Error> {
    if bytes <= UNRESERVED_BYTES_MAX {
        *memory = None;
        return Ok(());
    }
    memory
        .get_or_insert_with(|| env.state.runner.output_memory(env.caller))
        .try_resize(bytes)
}

pub(super) fn add_notice(notices: &mut Vec<Notice>, mut notice: Notice) {
    if notices.len() == NOTICES_MAX {
        let message = format!("only the first {NOTICES_MAX} notices are shown");
        notice = Notice {
            severity: Severity::Warning,
            message,
        };
    } else if notice.message.len() > NOTICE_BYTES_MAX {
        notice.message = format!(
            "{}…",
            &notice.message[..notice.message.floor_char_boundary(NOTICE_BYTES_MAX)]
        );
    }
    if notices.len() <= NOTICES_MAX {
        notices.push(notice);
    }
}
