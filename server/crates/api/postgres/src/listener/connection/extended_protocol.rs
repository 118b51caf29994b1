//! Handles Parse, Bind, Describe, Execute and Close.

use std::sync::Arc;

use kalam_executor::{RequestMemory, RequestReservation};
use parking_lot::Mutex;

use super::Connection;
use super::run_statement::{Fetch, Position};
use crate::listener::rows::Rows;
use crate::listener::statement::Statement;
use crate::protocol::command::{Action, Effect};
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::Message;
use crate::protocol::messages::data::ParameterDescription;
use crate::protocol::messages::extendedquery::{
    Bind, BindComplete, Close, CloseComplete, Describe, Execute, Parse, ParseComplete,
    PortalSuspended, TARGET_TYPE_BYTE_PORTAL as PORTAL, TARGET_TYPE_BYTE_STATEMENT as STATEMENT,
};
use crate::protocol::rows::check_compatible;
use crate::protocol::types::Column;
use crate::protocol::{Error, Formats, parameters};

/// The limits on the named statements and portals of a connection.
const STATEMENTS_MAX: usize = 1_000;
const PORTALS_MAX: usize = 1_000;
/// The number of portals whose small allocations and current batches are not counted as request memory.
const UNCOUNTED_PORTALS_MAX: usize = 16;
/// The estimated memory of any further portal, apart from its values and rows.
const PORTAL_BYTES: usize = 32 << 10;
/// The limit on the size of those statements, and on the size of the values that wait in those portals.
const NAMED_BYTES_MAX: usize = 16 << 20;
/// The memory of a prepared statement apart from its name and the shared [`Statement`].
const ENTRY_BYTES: usize = 192;

/// A statement that a connection has prepared.
pub(super) struct PreparedStatement {
    statement: Arc<Statement>,
    /// The columns that were last described. A client decodes later results with them.
    described: Mutex<Option<Arc<[Column]>>>,
    /// The memory of this entry and of its statement, unless the statement is small and unnamed.
    _memory: Option<(RequestReservation, Arc<RequestReservation>)>,
}

/// A prepared statement with its parameter values.
pub(super) struct Portal {
    prepared: Arc<PreparedStatement>,
    values: Vec<Option<String>>,
    values_memory: RequestReservation,
    _memory: RequestReservation,
    /// The memory of the unsent batch, if the portal is beyond [`UNCOUNTED_PORTALS_MAX`].
    batch_memory: Option<RequestReservation>,
    formats: Formats,
    /// The role at the time of Bind.
    role: Option<String>,
    /// The number of savepoints that had been created when the statement ran.
    pub savepoints_before: u64,
    /// Whether the next Execute must respond to a Describe first.
    owes_description: bool,
    /// The result, once the statement has run.
    rows: Option<Rows>,
}

impl Connection {
    pub(super) async fn parse(&mut self, parse: Parse) -> Result<(), Error> {
        let name = parse.name.unwrap_or_default();
        if name.is_empty() {
            self.statements.remove("");
        } else if self.statements.contains_key(&name) {
            return Err(Error::new(
                sqlstate::DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            ));
        }
        let key = self.cache_key(parse.query, parse.type_oids);
        let statement = self.prepare(key).await?;
        if !name.is_empty() {
            let others = self
                .statements
                .iter()
                .filter(|(name, _)| !name.is_empty())
                .map(|(name, other)| (name, &other.statement));
            check_limits(
                "prepared statements",
                others
                    .chain([(&name, &statement)])
                    .map(|(name, one)| name.len() + one.memory_bytes()),
                STATEMENTS_MAX,
            )?;
        }
        let memory =
            if name.is_empty() && statement.memory_bytes() <= RequestMemory::UNCOUNTED_BYTES_MAX {
                None
            } else {
                Some((
                    self.client.retain(ENTRY_BYTES + name.len())?,
                    statement.retain(&self.client)?,
                ))
            };
        self.statements.insert(
            name,
            Arc::new(PreparedStatement {
                statement,
                described: Mutex::default(),
                _memory: memory,
            }),
        );
        self.client.output().send(&ParseComplete::new());
        Ok(())
    }

    pub(super) fn bind(&mut self, bind: Bind) -> Result<(), Error> {
        let prepared = self.prepared(&bind.statement_name.unwrap_or_default())?;
        self.transaction.check_usable(&prepared.statement.command)?;
        let values = parameters::decode(
            &prepared.statement.parameters,
            &bind.parameters,
            &Formats(bind.parameter_format_codes),
        )
        .map_err(|error| self.log_failure(Some(&*prepared.statement), error))?;
        let name = bind.portal_name.unwrap_or_default();
        if !name.is_empty() {
            if self.portals.named().contains_key(&name) {
                return Err(Error::new(
                    sqlstate::DUPLICATE_CURSOR,
                    format!("portal \"{name}\" already exists"),
                ));
            }
            let others = self
                .portals
                .named()
                .iter()
                .map(|(name, other)| (name, &other.values));
            check_limits(
                "portals",
                others.chain([(&name, &values)]).map(|(name, values)| {
                    values.iter().flatten().chain([name]).map(String::len).sum()
                }),
                PORTALS_MAX,
            )?;
        }
        let formats = Formats(bind.result_column_format_codes);
        let text_bytes: usize = values.iter().flatten().map(String::len).sum();
        let values_memory = self
            .client
            .retain_if_large(size_of_val(&*values) + text_bytes)?;
        let is_counted = !name.is_empty() && self.portals.count() >= UNCOUNTED_PORTALS_MAX;
        let own_bytes = if is_counted { PORTAL_BYTES } else { 0 };
        let memory = self
            .client
            .retain_if_large(own_bytes + name.len() + size_of_val(&*formats.0))?;
        self.portals.insert(
            name,
            Box::new(Portal {
                prepared,
                values,
                values_memory,
                _memory: memory,
                batch_memory: is_counted.then(RequestReservation::default),
                formats,
                role: self.settings.role().map(str::to_owned),
                savepoints_before: 0,
                owes_description: false,
                rows: None,
            }),
        );
        self.client.output().send(&BindComplete::new());
        Ok(())
    }

    #[inline]
    pub(super) async fn describe(&mut self, describe: Describe) -> Result<(), Error> {
        let name = describe.name.as_deref().unwrap_or_default();
        let (prepared, formats) = match describe.target_type {
            STATEMENT => (self.prepared(name)?, Formats::default()),
            PORTAL => {
                let portal = self.portals.get_mut(name).ok_or_else(|| no_portal(name))?;
                if let Some(rows) = &portal.rows {
                    return self
                        .client
                        .output()
                        .describe(&rows.columns, &portal.formats);
                }
                // The result has the exact columns, which saves planning the statement.
                if matches!(self.client.peek().await?, Message::Execute(next) if next.name == describe.name)
                {
                    portal.owes_description = true;
                    return Ok(());
                }
                (Arc::clone(&portal.prepared), portal.formats.clone())
            }
            _ => return Err(Error::protocol("invalid target of Describe")),
        };
        let columns = Box::pin(self.result_columns(&prepared.statement)).await?;
        if describe.target_type == STATEMENT {
            let types = prepared
                .statement
                .parameters
                .iter()
                .map(|parameter| parameter.pg_type.oid());
            self.client
                .output()
                .send(&ParameterDescription::new(types.collect()));
        }
        self.client.output().describe(&columns, &formats)?;
        *prepared.described.lock() = Some(columns);
        Ok(())
    }

    #[inline]
    pub(super) async fn execute(&mut self, execute: Execute) -> Result<(), Error> {
        let name = execute.name.unwrap_or_default();
        let mut portal = self.portals.remove(&name).ok_or_else(|| no_portal(&name))?;
        let had_failed = self.transaction.has_failed;
        self.transaction
            .check_usable(&portal.prepared.statement.command)?;
        let limit = u64::try_from(execute.max_rows).ok();
        let limit = limit.filter(|rows| *rows > 0).unwrap_or(u64::MAX);
        let mut rows = match portal.rows.take() {
            Some(rows) => {
                self.confirm_access("").await?;
                rows
            }
            None => self
                .open_portal(&mut portal, limit)
                .await
                .map_err(|error| self.log_failure(Some(&*portal.prepared.statement), error))?,
        };
        let (columns, formats) = (Arc::clone(&rows.columns), &portal.formats);
        let sent = rows
            .send(&mut self.client, limit, |output, row| {
                output.data_row(row, &columns, formats)
            })
            .await
            .map_err(|error| self.log_failure(Some(&*portal.prepared.statement), error))?;
        if let Some(memory) = &mut portal.batch_memory {
            *memory = RequestReservation::default();
            *memory = self.client.retain_if_large(rows.batch_bytes())?;
        }
        if sent == limit {
            self.client.output().send(&PortalSuspended::new());
        } else {
            self.complete(
                &portal.prepared.statement,
                sent + std::mem::take(&mut rows.affected),
                had_failed,
            )?;
        }
        portal.rows = Some(rows);
        self.portals.insert(name, portal);
        Ok(())
    }

    /// Runs the statement of a portal. The result gets the columns that the client expects.
    #[inline]
    async fn open_portal(&mut self, portal: &mut Portal, limit: u64) -> Result<Rows, Error> {
        let statement = &portal.prepared.statement;
        if statement.command.is_dml() && portal.role.as_deref() != self.settings.role() {
            return Err(Error::unsupported(
                "changing the role between opening a cursor and its first fetch",
            ));
        }
        portal.savepoints_before = self.transaction.savepoints_created;
        let described = if portal.owes_description {
            None
        } else {
            portal.prepared.described.lock().clone()
        };
        if portal.owes_description && statement.command.keywords == "COPY" {
            portal.owes_description = false;
            self.client.output().describe(&[], &portal.formats)?;
        }
        let is_last = !self.transaction.is_explicit
            && matches!(statement.command.action, Action::Execute(_))
            && matches!(self.client.peek().await?, Message::Sync(_));
        // RETURNING may not fit the described columns, and drivers repeat a statement that fails for that reason. The write
        // must therefore commit at the Sync. A write that returns `_seq` cannot wait.
        let may_not_fit = statement.command.action == Action::Execute(Effect::Write)
            && described.as_ref().is_some_and(|columns| {
                !columns.is_empty() && columns.iter().all(|column| column.name != "_seq")
            });
        let position = if is_last && !may_not_fit {
            Position::Last
        } else {
            Position::BeforeOthers
        };
        let fetch = match limit {
            u64::MAX => Fetch::All(&portal.formats, described.as_deref()),
            _ => Fetch::InParts,
        };
        let mut rows = self
            .run(
                statement,
                &std::mem::take(&mut portal.values),
                position,
                fetch,
            )
            .await?;
        portal.values_memory = RequestReservation::default();
        if portal.owes_description {
            statement.describe(&rows.columns, &portal.formats, self.client.output())?;
            *portal.prepared.described.lock() = Some(Arc::clone(&rows.columns));
        } else if let Some(described) = described {
            check_compatible(&rows.columns, &described).map_err(|error| {
                match (position, &statement.command.action) {
                    (Position::Last, Action::Execute(Effect::Write)) => Error::new(
                        sqlstate::DATATYPE_MISMATCH,
                        "the write was committed, but its result type has changed",
                    ),
                    _ => error,
                }
            })?;
            rows.columns = described;
        }
        Ok(rows)
    }

    pub(super) fn close(&mut self, close: Close) -> Result<(), Error> {
        let name = close.name.unwrap_or_default();
        match close.target_type {
            STATEMENT => drop(self.statements.remove(&name)),
            PORTAL => drop(self.portals.remove(&name)),
            _ => return Err(Error::protocol("invalid target of Close")),
        }
        self.client.output().send(&CloseComplete::new());
        Ok(())
    }

    pub(super) fn prepared(&self, name: &str) -> Result<Arc<PreparedStatement>, Error> {
        self.statements.get(name).cloned().ok_or_else(|| {
            Error::new(
                sqlstate::INVALID_SQL_STATEMENT_NAME,
                format!("prepared statement \"{name}\" does not exist"),
            )
        })
    }
}

fn no_portal(name: &str) -> Error {
    Error::new(
        sqlstate::INVALID_CURSOR_NAME,
        format!("portal \"{name}\" does not exist"),
    )
}

fn check_limits(
    what: &str,
    sizes: impl Iterator<Item = usize> + Clone,
    count_max: usize,
) -> Result<(), Error> {
    if sizes.clone().count() > count_max || sizes.sum::<usize>() > NAMED_BYTES_MAX {
        let message = format!(
            "a connection can have at most {count_max} {what}, with {NAMED_BYTES_MAX} bytes in total"
        );
        return Err(Error::new(sqlstate::PROGRAM_LIMIT_EXCEEDED, message)
            .with_hint("close those that are not needed"));
    }
    Ok(())
}
