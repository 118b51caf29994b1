//! The `postgres` peer. Like pgbench, it uses PostgreSQL's wire protocol with prepared statements.

mod transfers;

use std::fmt::Write as _;

use bytes::Bytes;
use futures::SinkExt as _;
use kalam_link_core::quote;
use tokio_postgres::{Client, NoTls, Row, Statement, types::ToSql};

use super::{
    Change, Durability, PAGE, RANGE, Workload, conversations, insert_or_delete, parent_of, spread,
    spread_range,
};
use crate::Failure;
use crate::app_queries::AppQuery;
use crate::row_marker::TEXT;

const COLUMNS: &str = "id BIGINT, conversation_id BIGINT, author TEXT, body TEXT, \
     created_at TIMESTAMPTZ DEFAULT now()";

const PAGE_OF: &str = "SELECT * FROM chat WHERE conversation_id = $1 ORDER BY id DESC LIMIT 50";

const SCHEMA: &str = "kalam_bench";

/// A running PostgreSQL server.
pub struct Postgres {
    pub config: String,
    pub postmaster: u32,
}

impl Postgres {
    pub async fn open(config: &str, rows: u64) -> Result<Self, Failure> {
        let client = connect(config).await?;
        let backend: i32 = client
            .query_one("SELECT pg_backend_pid()", &[])
            .await?
            .get(0);
        let postgres = Self {
            config: config.to_owned(),
            postmaster: parent_of(u32::try_from(backend)?)?,
        };
        let fsync: String = client.query_one("SHOW fsync", &[]).await?.get(0);
        if fsync != "on" {
            return Err("`fsync` is off, so acknowledged writes are not durable".into());
        }
        client
            .batch_execute(&format!(
                "DROP SCHEMA IF EXISTS {SCHEMA} CASCADE; CREATE SCHEMA {SCHEMA};
                 CREATE TABLE {SCHEMA}.messages ({COLUMNS}, PRIMARY KEY (id));
                 CREATE TABLE {SCHEMA}.big ({COLUMNS}, PRIMARY KEY (id));
                 CREATE TABLE {SCHEMA}.chat ({COLUMNS}, PRIMARY KEY (conversation_id, id));"
            ))
            .await?;
        for (table, conversations) in [("big", 100), ("chat", conversations(rows))] {
            let insert = format!(
                "INSERT INTO {SCHEMA}.{table} (id, conversation_id, author, body)
                 SELECT n, n % {conversations}, 'author-' || n % 50, {} FROM generate_series(0, {rows} - 1) n",
                quote::literal(TEXT)
            );
            client.batch_execute(&insert).await?;
            // Send VACUUM separately: a multi-statement query runs in a transaction, where VACUUM is not allowed.
            let vacuum = format!("VACUUM ANALYZE {SCHEMA}.{table}");
            client.batch_execute(&vacuum).await?;
        }
        Ok(postgres)
    }

    pub async fn worker(&self, workload: Workload, rows: u64) -> Result<PostgresWorker, Failure> {
        let client = connect(&self.config).await?;
        let mode = match workload {
            Workload::Insert(Durability::Sync) => "on",
            _ => "off",
        };
        let settings = format!("SET search_path = {SCHEMA}; SET synchronous_commit = {mode}");
        client.batch_execute(&settings).await?;
        let statements = match workload {
            Workload::Insert(_) => vec![insert("messages")],
            Workload::Get => vec!["SELECT * FROM big WHERE id = $1".to_owned()],
            Workload::Page => vec![PAGE_OF.to_owned()],
            Workload::AppQuery(query) => vec![query.sql.to_owned()],
            Workload::Update => vec!["UPDATE big SET body = $2 WHERE id = $1".to_owned()],
            Workload::InsertAndDelete => {
                vec![insert("big"), "DELETE FROM big WHERE id = $1".to_owned()]
            }
            Workload::UpdateRange => {
                vec!["UPDATE big SET author = $3 WHERE id >= $1 AND id < $2".to_owned()]
            }
        };
        let mut prepared = Vec::new();
        for statement in &statements {
            prepared.push(client.prepare(statement).await?);
        }
        Ok(PostgresWorker {
            client,
            prepared,
            workload,
            rows,
        })
    }

    /// Truncates the messages table and loads it with COPY.
    pub async fn copy(&self, rows: u64) -> Result<(), Failure> {
        /// Number of rows sent per chunk.
        const CHUNK: u64 = 1_000;
        let client = connect(&self.config).await?;
        // Match the relaxed durability of the server under test.
        let settings = format!("SET synchronous_commit = off; TRUNCATE {SCHEMA}.messages");
        client.batch_execute(&settings).await?;
        let sql = format!(
            "COPY {SCHEMA}.messages (id, conversation_id, author, body) FROM STDIN (FORMAT text)"
        );
        let sink = client.copy_in(&sql).await?;
        let mut sink = std::pin::pin!(sink);
        for first in (0..rows).step_by(usize::try_from(CHUNK)?) {
            let mut lines = String::new();
            for id in first..rows.min(first + CHUNK) {
                let _ = writeln!(lines, "{id}\t{}\tauthor-{}\t{TEXT}", id % 100, id % 50);
            }
            sink.send(Bytes::from(lines)).await?;
        }
        let copied = sink.finish().await?;
        if copied != rows {
            return Err(format!("{copied} rows instead of {rows} were copied").into());
        }
        Ok(())
    }

    pub async fn row(&self, id: u64) -> Result<[String; 3], Failure> {
        let client = connect(&self.config).await?;
        let sql = format!("SELECT conversation_id, author, body FROM {SCHEMA}.big WHERE id = $1");
        let row = client.query_one(&sql, &[&i64::try_from(id)?]).await?;
        Ok([row.get::<_, i64>(0).to_string(), row.get(1), row.get(2)])
    }

    pub async fn page(&self, conversation: u64) -> Result<Vec<String>, Failure> {
        let worker = self.worker(Workload::Page, 0).await?;
        Ok(ids(&worker.read(Some(conversation), PAGE).await?))
    }

    pub async fn set_up(
        &self,
        query: &'static AppQuery,
        rows: u64,
    ) -> Result<Vec<String>, Failure> {
        let client = self.worker(Workload::Get, rows).await?.client;
        for sql in query.setup(rows) {
            client.batch_execute(&sql).await?;
        }
        client
            .batch_execute(&format!("VACUUM ANALYZE {}", query.reads))
            .await?;
        let worker = self.worker(Workload::AppQuery(query), rows).await?;
        Ok(ids(&worker
            .read(query.parameter(0, rows), query.rows)
            .await?))
    }
}

fn ids(rows: &[Row]) -> Vec<String> {
    rows.iter()
        .map(|row| row.get::<_, i64>(0).to_string())
        .collect()
}

async fn connect(config: &str) -> Result<Client, Failure> {
    let (client, connection) = tokio_postgres::connect(config, NoTls).await?;
    // The task exits when the client is dropped. Connection errors surface through the client.
    tokio::spawn(connection);
    Ok(client)
}

fn insert(table: &str) -> String {
    format!("INSERT INTO {table} (id, conversation_id, author, body) VALUES ($1, $2, $3, $4)")
}

/// One client connection to PostgreSQL.
pub struct PostgresWorker {
    client: Client,
    prepared: Vec<Statement>,
    workload: Workload,
    rows: u64,
}

impl PostgresWorker {
    pub async fn operate(&self, n: u64) -> Result<(), Failure> {
        let Self { workload, rows, .. } = *self;
        let key = i64::try_from(spread(n, rows))?;
        match workload {
            Workload::Insert(_) => self.insert(n).await,
            Workload::Get => {
                self.client.query_one(&self.prepared[0], &[&key]).await?;
                Ok(())
            }
            Workload::Page => self
                .read(Some(spread(n, conversations(rows))), PAGE)
                .await
                .map(drop),
            Workload::AppQuery(query) => self
                .read(query.parameter(n, rows), query.rows)
                .await
                .map(drop),
            Workload::Update => {
                let text = format!("{TEXT} {n}");
                self.execute(0, &[&key, &text]).await
            }
            Workload::InsertAndDelete => match insert_or_delete(n, rows) {
                Change::Insert(id) => self.insert(id).await,
                Change::Delete(id) => self.execute(1, &[&i64::try_from(id)?]).await,
            },
            Workload::UpdateRange => {
                let first = i64::try_from(spread_range(n, rows))?;
                let end = first + i64::try_from(RANGE)?;
                self.execute(0, &[&first, &end, &format!("author-{n}")])
                    .await
            }
        }
    }

    async fn read(&self, parameter: Option<u64>, expected: u64) -> Result<Vec<Row>, Failure> {
        let parameter = parameter.map(i64::try_from).transpose()?;
        let parameter = parameter
            .as_ref()
            .map(|number| number as &(dyn ToSql + Sync));
        let rows = self
            .client
            .query(&self.prepared[0], parameter.as_slice())
            .await?;
        if rows.len() as u64 == expected {
            Ok(rows)
        } else {
            Err(format!("a result has {} rows instead of {expected}", rows.len()).into())
        }
    }

    async fn insert(&self, id: u64) -> Result<(), Failure> {
        let conversation = i64::try_from(id % 100)?;
        let author = format!("author-{}", id % 50);
        self.execute(0, &[&i64::try_from(id)?, &conversation, &author, &TEXT])
            .await
    }

    async fn execute(
        &self,
        statement: usize,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), Failure> {
        let changed = self
            .client
            .execute(&self.prepared[statement], parameters)
            .await?;
        if changed == self.workload.changes() {
            Ok(())
        } else {
            Err(format!("{:?} changed {changed} rows", self.workload).into())
        }
    }
}
