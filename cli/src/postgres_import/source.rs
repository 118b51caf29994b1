//! Reads the PostgreSQL database, in one read-only transaction.

use std::collections::BTreeSet;

use futures::{Stream, StreamExt};
use kalam_link::core::quote;
use serde::de::DeserializeOwned;
use tokio_postgres::Client;
use tokio_postgres::binary_copy::BinaryCopyOutStream;
use tokio_postgres::types::{ToSql, Type};

use super::accounts::Account;
use super::plan::{Plan, Step, Table, Transfer};
use super::report::Report;
use super::{Args, ImportError, libpq};

/// The settings fix the order of a scan, the text of values and the qualification of names. Without `row_security`, a policy
/// causes an error instead of hiding rows.
const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
    SET LOCAL synchronize_seqscans = off; SET LOCAL max_parallel_workers_per_gather = 0; SET LOCAL jit = off;
    SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0;
    SET LOCAL idle_in_transaction_session_timeout = 0; SET LOCAL row_security = off;
    SET LOCAL timezone = 'UTC'; SET LOCAL datestyle = 'ISO'; SET LOCAL intervalstyle = 'postgres'; SET LOCAL extra_float_digits = 3;
    SET LOCAL bytea_output = 'hex'; SET LOCAL standard_conforming_strings = on; SET LOCAL search_path = extensions";
const SCOPE: &str = concat!(include_str!("scope.sql"), include_str!("mentions.sql"));
const TABLES_TO_LOCK: &str = "SELECT to_json(CASE relkind WHEN 'p' THEN name ELSE 'ONLY ' || name END)::text FROM tables
    UNION SELECT to_json(subject)::text FROM named_objects WHERE $5 AND subject IN ('auth.users', 'auth.mfa_factors') ORDER BY 1";
const EXPOSED_SCHEMAS: &str = r"SELECT to_json(name)::text FROM regexp_split_to_table(coalesce(
    (SELECT value FROM settings WHERE name = 'pgrst.db_schemas' ORDER BY precedence DESC LIMIT 1), 'public'), '\s*,\s*') name";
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
/// The number of decimal places of a `numeric` column without a precision.
const DEFAULT_SCALE: i32 = 10;
/// The same for a column whose precision exceeds the maximum, such as Prisma's `decimal(65,30)`.
const WIDE_SCALE: i32 = 18;
const PRECISION_MAX: i32 = 38;

pub(super) struct Source {
    client: Client,
    /// The database and its host, without credentials.
    pub identity: String,
}

impl Source {
    pub async fn connect(url: &str) -> Result<Self, ImportError> {
        let (mut config, tls) = libpq::configure(url)?;
        let (client, connection) = config.application_name("kalam import").connect(tls).await?;
        // The task ends when the client is dropped, and the client reports its errors.
        tokio::spawn(connection);
        let database: String = client
            .query_one("SELECT current_database()::text", &[])
            .await?
            .try_get(0)?;
        let (host, port) = libpq::address(&config);
        Ok(Self {
            client,
            identity: format!("{host}:{port}/{database}"),
        })
    }

    pub async fn plan(&self, args: &Args, report: &mut Report) -> Result<Plan, ImportError> {
        let has_accounts = !self.names("SELECT 'users' WHERE to_regclass('auth.users') IS NOT NULL AND to_regproc('auth.uid') IS NOT NULL").await?.is_empty();
        let mut schemas = self.names("SELECT nspname::text FROM pg_namespace WHERE nspname !~ '^pg_|^information_schema$'").await?;
        let roles = self.names("SELECT rolname::text FROM pg_roles").await?;
        require("schema", &args.schemas, &schemas)?;
        require("schema", &args.exposed_schemas, &schemas)?;
        require("role", args.role.as_slice(), &roles)?;
        require("table", &args.exclude, &self.names("SELECT nspname || '.' || relname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace").await?)?;
        schemas.retain(|name| match args.schemas.is_empty() {
            true => !(has_accounts && SUPABASE_SCHEMAS.contains(&name.as_str())),
            false => args.schemas.contains(name),
        });
        let (schemas, role) = (Vec::from_iter(schemas), args.role());
        let mut params: [&(dyn ToSql + Sync); 5] =
            [&schemas, &args.exclude, &role, &schemas, &has_accounts];
        let exposed: Vec<String> = self.records(EXPOSED_SCHEMAS, &params).await?;
        if !args.exposed_schemas.is_empty() {
            params[3] = &args.exposed_schemas;
        } else if has_accounts {
            params[3] = &exposed;
        }
        self.begin(args, &params).await?;
        let mut tables: Vec<Table> = self.records(include_str!("tables.sql"), &params).await?;
        for table in &mut tables {
            self.choose_scales(table, report).await?;
        }
        let mut steps: Vec<Step> = self
            .records(include_str!("differences.sql"), &params)
            .await?;
        steps.extend(
            self.records::<Step>(include_str!("objects.sql"), &params)
                .await?,
        );
        Ok(Plan {
            tables,
            steps,
            subjects: self.records(include_str!("subjects.sql"), &params).await?,
            triggers: self.records(include_str!("triggers.sql"), &params).await?,
            has_role: roles.contains(role),
            has_accounts,
        })
    }

    /// Streams the rows of a table in their physical order, so that an unchanged table repeats its order.
    pub async fn rows(&self, table: &Table) -> Result<BinaryCopyOutStream, ImportError> {
        let list = table.select_list(|column| match column.transfer {
            Transfer::Integer => format!("{}::int8", column.value),
            Transfer::Float => format!("{}::float8", column.value),
            other if other.is_text() => format!("{}::text", column.value),
            _ => column.value.clone(),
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
        role: &str,
    ) -> Result<impl Stream<Item = Result<Account, ImportError>>, ImportError> {
        let mut with_factor = Vec::new();
        let factors =
            "SELECT name::text FROM to_regclass('auth.mfa_factors') name WHERE name IS NOT NULL";
        for table in self.names(factors).await? {
            let query = format!("SELECT user_id::text FROM {table} WHERE status = 'verified'");
            with_factor.extend(self.names(&query).await?);
        }
        let params: [&(dyn ToSql + Sync); 2] = [&role, &with_factor];
        let rows = self
            .client
            .query_raw(include_str!("accounts.sql"), params)
            .await?;
        Ok(rows.map(|row| Ok(serde_json::from_str(row?.get(0))?)))
    }

    /// Locks the tables, and then takes the snapshot. A table that is truncated or rewritten after a snapshot looks empty in it.
    async fn begin(&self, args: &Args, params: &[&(dyn ToSql + Sync)]) -> Result<(), ImportError> {
        let tables: Vec<String> = self.records(TABLES_TO_LOCK, params).await?;
        self.client.batch_execute(BEGIN).await?;
        if !tables.is_empty() && !args.schema_only {
            let lock = format!("LOCK TABLE {} IN ACCESS SHARE MODE", tables.join(", "));
            self.client.batch_execute(&lock).await?;
        }
        match self.records::<String>(TABLES_TO_LOCK, params).await? == tables {
            true => Ok(()),
            false => Err(ImportError::TablesChanged),
        }
    }

    /// Gives each `numeric` column whose precision KalamDB lacks a scale with which its values fit.
    async fn choose_scales(
        &self,
        table: &mut Table,
        report: &mut Report,
    ) -> Result<(), ImportError> {
        for column in &mut table.columns {
            let element = column.data_type.trim_end_matches("[]");
            let Some((usual, is_accepted)) = usual_scale(element) else {
                continue;
            };
            let name = quote::identifier(&column.name);
            let query = format!(
                "SELECT coalesce(max(min_scale(n)), 0), coalesce(length(ltrim(trunc(max(abs(n)))::text, '0')), 0)
                 FROM (SELECT unnest(ARRAY[{name}::{}]) FROM {}) numbers (n)",
                column.data_type, table.source
            );
            let row = self.client.query_one(&query, &[]).await?;
            let (places, digits): (i32, i32) = (row.try_get(0)?, row.try_get(1)?);
            let scale = usual
                .min(PRECISION_MAX - digits)
                .max(places)
                .min(PRECISION_MAX);
            if scale != usual || !is_accepted {
                column.data_type = column
                    .data_type
                    .replace(element, &format!("numeric({PRECISION_MAX}, {scale})"));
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

/// Returns the scale for a `numeric` type that KalamDB does not have exactly, and whether KalamDB chooses that scale by itself.
fn usual_scale(data_type: &str) -> Option<(i32, bool)> {
    if data_type == "numeric" {
        return Some((DEFAULT_SCALE, true));
    }
    let (precision, scale) = data_type
        .strip_prefix("numeric(")?
        .strip_suffix(')')?
        .split_once(',')?;
    let (precision, scale): (i32, i32) = (precision.parse().ok()?, scale.parse().ok()?);
    let is_exact = precision <= PRECISION_MAX && (0..=precision).contains(&scale);
    let is_wide = scale >= WIDE_SCALE && precision - scale >= PRECISION_MAX - WIDE_SCALE;
    (!is_exact).then_some((scale.clamp(0, WIDE_SCALE), is_wide))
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
