//! An in-process test database that returns results as JSON text.

use std::sync::Arc;

use kalam_engine::{Engine, EngineOptions, InjectedBug};
use kalam_executor::{Executor, Limits, RequestMeta, ServerFacts, SettingRow};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{Role, UserId};
use kalam_model::{
    AnalyzerVersion, Caller, Command, GroupId, IndexState, MetaCommand, ServerError, Timestamp,
};
use kalam_planner::DataFusionPlanner;
use kalam_segment::FileOptions;
use kalam_store::system_records::INDEXES;
use kalam_store::{Store, StoreOptions};
use serde_json::Value as Json;
use tempfile::TempDir;

/// A test database with its executor.
pub struct Db {
    pub executor: Executor,
    pub planner: Arc<DataFusionPlanner>,
    pub engine: Arc<Engine>,
    directory: Option<TempDir>,
}

pub fn caller(name: &str, role: Role) -> Caller {
    Caller::new(UserId::new(name).unwrap(), role)
}

impl Db {
    pub fn open() -> Self {
        Self::with_limits(Limits::default())
    }

    /// Creates the only index again with the first analyzer version, as in an upgraded database, and waits until it is ready.
    pub async fn outdate_index(&self) {
        self.engine
            .injected_bugs()
            .inject(InjectedBug::AnalyzerNotUpgraded);
        let index = || INDEXES.all(&self.engine.snapshot()).unwrap().remove(0);
        let mut old = index();
        let drop = MetaCommand::DropIndex {
            table: old.table,
            index: old.number,
        };
        (old.analyzer_version, old.state) = (AnalyzerVersion::V1, IndexState::Building);
        for command in [drop, MetaCommand::CreateIndex { index: old }] {
            self.engine
                .propose(GroupId::Meta, Command::Meta(command))
                .await
                .unwrap();
        }
        let is_ready = || {
            let catalog = self.engine.catalog();
            catalog.table_by_number(index().table).unwrap().indexes[0].state == IndexState::Ready
        };
        while !is_ready() {
            tokio::task::yield_now().await;
        }
    }

    pub fn with_limits(limits: Limits) -> Self {
        let engine =
            Engine::open(Store::open_in_memory().unwrap(), EngineOptions::default()).unwrap();
        Self::on(engine, limits)
    }

    /// Opens a database in a temporary directory. Flushing requires a write-ahead log on disk.
    pub fn on_disk() -> Self {
        let directory = TempDir::new().unwrap();
        let store = Store::open(directory.path(), &StoreOptions::default())
            .unwrap()
            .with_files(FileOptions::default());
        let mut db = Self::on(
            Engine::open(store, EngineOptions::default()).unwrap(),
            Limits::default(),
        );
        db.directory = Some(directory);
        db
    }

    /// Opens a database in which every query uses the planner, except for primary key lookups.
    pub fn planning() -> Self {
        Self::open().with_direct_rows(0)
    }

    /// Returns another executor for the same data, whose direct reads are limited to `direct_rows_max` rows.
    pub fn with_direct_rows(&self, direct_rows_max: usize) -> Self {
        Self::on(
            Arc::clone(&self.engine),
            Limits {
                direct_rows_max,
                ..Limits::default()
            },
        )
    }

    pub fn with_default_caches() -> Self {
        Self::new(Self::open().engine, Limits::default())
    }

    /// Returns another executor for the same data, with a result cache of this size that even the cheapest queries use.
    pub fn with_result_cache(&self, result_cache_bytes: u64) -> Self {
        Self::new(
            Arc::clone(&self.engine),
            Limits {
                result_cache_bytes,
                result_cache_rows_min: 0,
                ..Limits::default()
            },
        )
    }

    /// Creates an executor without a result cache, so that a test that repeats a query runs it again.
    fn on(engine: Arc<Engine>, limits: Limits) -> Self {
        Self::new(
            engine,
            Limits {
                result_cache_bytes: 0,
                ..limits
            },
        )
    }

    fn new(engine: Arc<Engine>, limits: Limits) -> Self {
        let facts = ServerFacts {
            version: "1.2.3".to_owned(),
            started_at: Timestamp::now(),
            settings: vec![SettingRow {
                name: "data_dir".to_owned(),
                value: "/data".to_owned(),
                description: String::new(),
                category: "server".to_owned(),
                origin: "default".to_owned(),
            }],
            ..ServerFacts::default()
        };
        let planner = DataFusionPlanner::new(&limits);
        let executor = Executor::new(Arc::clone(&engine), limits, facts, planner.clone());
        Self {
            executor,
            planner,
            engine,
            directory: None,
        }
    }

    /// Executes a request and returns its last result or its error.
    pub async fn try_run(
        &self,
        caller: &Caller,
        sql: &str,
        params: &[Json],
    ) -> Result<Reply, ServerError> {
        let params = (!params.is_empty()).then(|| params.to_vec());
        let request = SqlRequest {
            sql: sql.to_owned(),
            params,
            ..SqlRequest::default()
        };
        let mut outcome = self
            .executor
            .execute(caller, &request, RequestMeta::default())
            .await;
        if let Some(error) = outcome.error {
            return Err(error);
        }
        let last = outcome.results.pop().expect("a request has a statement");
        let names = last.schema.iter().map(|field| field.name.clone()).collect();
        let types = last
            .schema
            .iter()
            .map(|field| serde_json::to_value(field.data_type).unwrap())
            .collect();
        let rows = last
            .rows
            .map_or_else(|| "[]".to_owned(), |rows| rows.get().to_owned());
        Ok(Reply {
            names,
            types,
            rows,
            row_count: last.row_count,
        })
    }

    /// Runs statements that must succeed.
    pub async fn run(&self, caller: &Caller, sql: &str) {
        if let Err(error) = self.try_run(caller, sql, &[]).await {
            panic!("{sql}: {error:?}");
        }
    }

    /// Returns the rows of a query as JSON.
    pub async fn rows(&self, caller: &Caller, sql: &str) -> String {
        self.rows_with(caller, sql, &[]).await
    }

    pub async fn rows_with(&self, caller: &Caller, sql: &str, params: &[Json]) -> String {
        match self.try_run(caller, sql, params).await {
            Ok(reply) => reply.rows,
            Err(error) => panic!("{sql}: {error:?}"),
        }
    }

    /// Returns a counter of `system.stats`.
    pub async fn stat(&self, name: &str) -> u64 {
        let sql = format!("SELECT metric_value FROM system.stats WHERE metric_name = '{name}'");
        let rows = self.rows(&caller("root", Role::System), &sql).await;
        rows.trim_matches(['[', ']', '"']).parse().unwrap()
    }

    /// Returns the error of a query that must fail.
    pub async fn error(&self, caller: &Caller, sql: &str) -> ServerError {
        match self.try_run(caller, sql, &[]).await {
            Ok(reply) => panic!("{sql} returned {}", reply.rows),
            Err(error) => error,
        }
    }
}

/// The result of one statement, with its rows as JSON text.
#[derive(Debug)]
pub struct Reply {
    pub names: Vec<String>,
    pub types: Vec<Json>,
    pub rows: String,
    pub row_count: u64,
}
