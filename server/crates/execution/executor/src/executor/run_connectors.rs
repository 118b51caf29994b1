//! Starts the connectors, and runs each batch of a Kafka source as a transaction with one statement per record.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use kalam_connectors::{RowWrite, RunStatement, SourceBatch, Supervisor, WriteBatch};
use kalam_model::{ErrorCode, Identity, ServerError, TableDef};
use kalam_query::prepared::statement_cache::Prepared;
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query_runtime::Error;

use super::Executor;
use crate::statements::commit::{self, CommitUnit};
use crate::statements::dml::Step;
use crate::statements::schedules;

/// The columns of a write, which determine its SQL text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Shape {
    Upsert(Vec<usize>),
    Delete(Vec<usize>),
}

impl Executor {
    /// Starts the sinks, sources and schedules. Stop them before the engine shuts down.
    #[must_use]
    pub fn start_connectors(&self) -> Supervisor {
        let executor = self.clone();
        let write_batch: WriteBatch = Arc::new(move |batch| {
            let executor = executor.clone();
            Box::pin(async move {
                executor
                    .write_batch(batch)
                    .await
                    .map_err(|error| error.to_server_error())
            })
        });
        let executor = self.clone();
        let run_statement: RunStatement = Box::new(move |run| {
            let executor = executor.clone();
            Box::pin(async move {
                schedules::run(&executor.state, run)
                    .await
                    .map_err(|error| error.to_server_error())
            })
        });
        Supervisor::start(Arc::clone(&self.state.engine), write_batch, run_statement)
    }

    async fn write_batch(&self, batch: SourceBatch) -> Result<(), Error> {
        let (table, mut statements, mut calls) = (&*batch.table, BTreeMap::new(), Vec::new());
        for write in batch.writes {
            let (shape, values) = match write {
                RowWrite::Upsert(values) => {
                    (Shape::Upsert(values.keys().copied().collect()), values)
                }
                RowWrite::Delete(values) => {
                    (Shape::Delete(values.keys().copied().collect()), values)
                }
            };
            if let Entry::Vacant(entry) = statements.entry(shape.clone()) {
                let sql = shape.sql(table);
                entry.insert((Prepared::of(&sql)?, sql));
            }
            calls.push((shape, Vec::from_iter(values.into_values())));
        }
        let mut meta = RequestMeta::default();
        // A source writes its owner's rows, and a tombstone may name a row that does not exist.
        meta.settings.user_rows = Some(kalam_model::UserRowsSetting::Own);
        // A node that loses the leadership leaves the records to the next leader.
        let env = StatementEnv {
            is_forwarded: true,
            ..StatementEnv::new(&self.state, &batch.owner, table.id.namespace.clone(), meta)
        };
        let steps = Vec::from_iter(calls.iter().map(|(shape, params)| {
            let (prepared, sql) = &statements[shape];
            Step::new(
                StatementEnv {
                    sql,
                    params,
                    ..env.clone()
                },
                prepared,
            )
        }));
        let unit = CommitUnit::Source {
            steps: &steps,
            offsets: &batch.step,
            table,
        };
        match Box::pin(commit::run(&env, unit, None, None)).await {
            Err(Error::Statement { statement, source }) => {
                Err(calls[statement - 1].0.name_column(table, *source))
            }
            outcome => outcome.map(drop),
        }
    }
}

impl Shape {
    /// Replaces the number of a parameter in an error with the name of its column.
    fn name_column(&self, table: &TableDef, error: Error) -> Error {
        let (Self::Upsert(columns) | Self::Delete(columns)) = self;
        match error {
            Error::Sql(kalam_sql::Error::Parameter { index, source }) => {
                kalam_connectors::Error::Write(ServerError::new(
                    ErrorCode::InvalidParameter,
                    format!(
                        "field '{}': {source}",
                        table.columns[columns[index - 1]].name
                    ),
                ))
                .into()
            }
            other => other,
        }
    }

    /// Returns the statement. Names contain no double quotes, so they need no escaping.
    fn sql(&self, table: &TableDef) -> String {
        let target = format!(r#""{}"."{}""#, table.id.namespace, table.id.name);
        let name = |index: &usize| format!(r#""{}""#, table.columns[*index].name);
        match self {
            Self::Delete(columns) => {
                let conditions = Vec::from_iter(
                    columns
                        .iter()
                        .map(name)
                        .zip(1..)
                        .map(|(name, number)| format!("{name} = ${number}")),
                );
                format!("DELETE FROM {target} WHERE {}", conditions.join(" AND "))
            }
            Self::Upsert(columns) => {
                let key = Vec::from_iter(table.key_indexes());
                let names = |columns: &[usize]| Vec::from_iter(columns.iter().map(name)).join(", ");
                let params = Vec::from_iter((1..=columns.len()).map(|number| format!("${number}")))
                    .join(", ");
                let insert = format!(
                    "INSERT INTO {target} ({}) OVERRIDING SYSTEM VALUE VALUES ({params})",
                    names(columns)
                );
                // A generated key that collides must not overwrite another row.
                if key.iter().any(|index| !columns.contains(index)) {
                    return insert;
                }
                let updates = Vec::from_iter(
                    columns
                        .iter()
                        .filter(|index| !key.contains(index))
                        // An identity never changes in the source either.
                        .filter(|index| {
                            table.identity(&table.columns[**index]) != Some(Identity::Always)
                        })
                        .map(name)
                        .map(|name| format!("{name} = EXCLUDED.{name}")),
                );
                let action = if updates.is_empty() {
                    "NOTHING".to_owned()
                } else {
                    format!("UPDATE SET {}", updates.join(", "))
                };
                format!("{insert} ON CONFLICT ({}) DO {action}", names(&key))
            }
        }
    }
}
