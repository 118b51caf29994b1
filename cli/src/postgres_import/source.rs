//! Reads the PostgreSQL database, in one read-only transaction.

use std::collections::BTreeSet;

use futures::{Stream, TryStreamExt};
use kalam_link::core::quote;
use serde::de::DeserializeOwned;
use tokio_postgres::binary_copy::BinaryCopyOutStream;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config};

use super::plan::{Plan, Table, Transfer};
use super::report::Report;
use super::{Args, ImportError, tls};

/// The settings fix the order of a scan, the text of values and the qualification of names. Without `row_security`, a policy
/// causes an error instead of hiding rows.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL synchronize_seqscans = off; SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL jit = off;
    SET LOCAL statement_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL row_security = off;
    SET LOCAL timezone = 'UTC'; SET LOCAL datestyle = 'ISO'; SET LOCAL intervalstyle = 'postgres'; SET LOCAL extra_float_digits = 3;
    SET LOCAL bytea_output = 'hex'; SET LOCAL standard_conforming_strings = on; SET LOCAL search_path = extensions";
const SCOPE: &str = include_str!("scope.sql");
const SUPABASE_SCHEMAS: [&str; 16] = [
    "auth",
    "storage",
    "realtime",
    "_realtime",
    "_analytics",
    "extensions",
    "graphql",
    "graphql_public",
    "pgbouncer",
    "pgsodium",
    "pgsodium_masks",
    "vault",
    "supabase_functions",
    "supabase_migrations",
    "net",
    "cron",
];
const DEFAULT_ROLE: &str = "authenticated";
/// The number of decimal places of a `numeric` column without a precision.
const DEFAULT_SCALE: i32 = 10;
const PRECISION_MAX: i32 = 38;

pub(super) struct Source {
    client: Client,
    /// The database and its host, without credentials.
    pub identity: String,
}

/// A user of Supabase.
pub(super) struct Account {
    pub sql: String,
    pub id: String,
    pub has_password: bool,
}

impl Source {
    pub async fn connect(url: &str) -> Result<Self, ImportError> {
        let (url, tls) = tls::split_url(url)?;
        let mut config: Config = url.parse()?;
        if config.get_password().is_none()
            && let Ok(password) = std::env::var("PGPASSWORD")
        {
            config.password(password);
        }
        let (client, connection) = config.application_name("kalam import").connect(tls).await?;
        // The task ends when the client is dropped, and the client reports its errors.
        tokio::spawn(connection);
        client.batch_execute(BEGIN).await?;
        let location = url
            .split('?')
            .next()
            .and_then(|start| start.rsplit(['@']).next())
            .unwrap_or_default();
        let database: String = client
            .query_one("SELECT current_database()::text", &[])
            .await?
            .try_get(0)?;
        let host = location
            .rsplit("://")
            .next()
            .and_then(|rest| rest.split('/').next())
            .unwrap_or_default();
        Ok(Self {
            client,
            identity: format!("{host}/{database}"),
        })
    }

    pub async fn plan(&self, args: &Args, report: &mut Report) -> Result<Plan, ImportError> {
        let has_accounts = !self.names("SELECT 'users' WHERE to_regclass('auth.users') IS NOT NULL AND to_regproc('auth.uid') IS NOT NULL").await?.is_empty();
        let mut schemas = self.names("SELECT nspname::text FROM pg_namespace WHERE nspname !~ '^pg_|^information_schema$'").await?;
        let roles = self.names("SELECT rolname::text FROM pg_roles").await?;
        require("schema", &args.schemas, &schemas)?;
        require("role", args.role.as_slice(), &roles)?;
        require("table", &args.exclude, &self.names("SELECT nspname || '.' || relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace").await?)?;
        schemas.retain(|name| match args.schemas.is_empty() {
            true => !(has_accounts && SUPABASE_SCHEMAS.contains(&name.as_str())),
            false => args.schemas.contains(name),
        });
        let role = args.role.as_deref().unwrap_or(DEFAULT_ROLE);
        let params: [&(dyn ToSql + Sync); 3] = [&Vec::from_iter(schemas), &args.exclude, &role];
        let mut tables: Vec<Table> = self.records(include_str!("tables.sql"), &params).await?;
        for table in &mut tables {
            self.choose_scales(table, report).await?;
        }
        let steps = self.records(include_str!("objects.sql"), &params).await?;
        Ok(Plan {
            tables,
            steps,
            has_role: roles.contains(role),
            has_accounts,
        })
    }

    /// Streams the rows of a table in their physical order, so that an unchanged table repeats its order.
    pub async fn rows(&self, table: &Table) -> Result<BinaryCopyOutStream, ImportError> {
        let list = table.select_list(|transfer| match transfer {
            Transfer::Integer => Some("int8"),
            Transfer::Float => Some("float8"),
            other => other.is_text().then_some("text"),
        });
        let stream = self
            .client
            .copy_out(&format!(
                "COPY (SELECT {list} FROM {}) TO STDOUT (FORMAT binary)",
                table.source
            ))
            .await?;
        Ok(BinaryCopyOutStream::new(
            stream,
            &vec![Type::BYTEA; table.columns.len()],
        ))
    }

    pub async fn accounts(
        &self,
    ) -> Result<impl Stream<Item = Result<Account, ImportError>>, ImportError> {
        let rows = self
            .client
            .query_raw(include_str!("accounts.sql"), [0_i32; 0])
            .await?;
        Ok(rows
            .map_ok(|row| Account {
                sql: row.get(0),
                id: row.get(1),
                has_password: row.get(2),
            })
            .err_into())
    }

    /// Gives each `numeric` column without a precision as many decimal places as its values need.
    async fn choose_scales(
        &self,
        table: &mut Table,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        for column in table
            .columns
            .iter_mut()
            .filter(|column| column.data_type == "numeric")
        {
            let name = quote::identifier(&column.name);
            let query = format!(
                "SELECT coalesce(max(min_scale({name})), 0) FROM {}",
                table.source
            );
            let scale: i32 = self.client.query_one(&query, &[]).await?.try_get(0)?;
            if scale > DEFAULT_SCALE {
                column.data_type =
                    format!("numeric({PRECISION_MAX}, {})", scale.min(PRECISION_MAX));
                report.differ(
                    &format!("column {}.{name}", table.name),
                    &format!("it becomes {}, to fit its values", column.data_type),
                );
            }
        }
        Ok(())
    }

    async fn names(&self, query: &str) -> Result<BTreeSet<String>, ImportError> {
        Ok(self
            .client
            .query(query, &[])
            .await?
            .iter()
            .map(|row| row.get(0))
            .collect())
    }

    async fn records<T: DeserializeOwned>(
        &self,
        query: &str,
        params: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<T>, ImportError> {
        let rows = self.client.query(&[SCOPE, query].concat(), params).await?;
        Ok(rows
            .iter()
            .map(|row| serde_json::from_str(row.get(0)))
            .collect::<Result<_, _>>()?)
    }
}

fn require(
    kind: &'static str,
    wanted: &[String],
    known: &BTreeSet<String>,
) -> Result<(), ImportError> {
    let missing = wanted.iter().find(|name| !known.contains(*name));
    missing.map_or(Ok(()), |name| {
        Err(ImportError::Missing {
            kind,
            name: name.clone(),
        })
    })
}
