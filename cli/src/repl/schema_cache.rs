//! A cache of the server's namespaces, tables and columns, for completion. It loads in the background, using statements
//! that need no query planner.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use kalam_link::core::quote;
use kalam_link::{Client, Error};

use crate::catalog::names;
use crate::script_parser::qualified_name;

/// Number of statements per request.
const BATCH: usize = 100;

/// Column names, keyed by namespace and table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    pub namespaces: BTreeMap<String, BTreeMap<String, Vec<String>>>,
}

/// The cached schema, shared by the completer and the background loader.
#[derive(Clone, Debug, Default)]
pub struct SchemaCache(Arc<(Mutex<State>, Condvar)>);

/// The most recently loaded schema, and the loads that may replace it.
#[derive(Debug, Default)]
struct State {
    schema: Arc<Schema>,
    /// Number of loads in flight.
    loading: usize,
}

/// The longest that Tab waits for a load. A short wait is better than offering no completions.
const LOAD_WAIT_MAX: Duration = Duration::from_secs(2);

impl SchemaCache {
    /// Returns the schema, after waiting briefly for loads in flight.
    #[must_use]
    pub fn get(&self) -> Arc<Schema> {
        let (state, load_finished) = &*self.0;
        let guard = state.lock().unwrap_or_else(PoisonError::into_inner);
        let waited =
            load_finished.wait_timeout_while(guard, LOAD_WAIT_MAX, |state| state.loading > 0);
        let (guard, _) = waited.unwrap_or_else(PoisonError::into_inner);
        Arc::clone(&guard.schema)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let (state, load_finished) = &*self.0;
        change(&mut state.lock().unwrap_or_else(PoisonError::into_inner));
        load_finished.notify_all();
    }

    /// Reloads the schema in the background. On failure the old schema stays, and the user's next statement reports the
    /// problem.
    pub fn load(&self, client: &Client) {
        let (shared, client) = (self.clone(), client.clone());
        self.change(|state| state.loading += 1);
        // The task is detached: it finishes by itself, and nothing is lost if the process exits first.
        tokio::spawn(async move {
            let loaded = load(&client).await;
            shared.change(|state| {
                state.loading -= 1;
                if let Ok(schema) = loaded {
                    state.schema = Arc::new(schema);
                }
            });
        });
    }
}

async fn load(client: &Client) -> Result<Schema, Error> {
    let namespaces = names(&client.query("SHOW NAMESPACES", &[]).await?, 0);
    let mut tables = Vec::new();
    for part in namespaces.chunks(BATCH) {
        let statements = part
            .iter()
            .map(|name| format!("SHOW TABLES IN {}", quote::if_needed(name)));
        for (namespace, table) in part.iter().zip(query_column(client, statements, 1).await?) {
            tables.extend(table.into_iter().map(|table| (namespace.clone(), table)));
        }
    }
    let mut schema = Schema::default();
    for namespace in namespaces {
        schema.namespaces.insert(namespace, BTreeMap::new());
    }
    for part in tables.chunks(BATCH) {
        let name = |(namespace, table): &(String, String)| qualified_name(namespace, table);
        let statements = part.iter().map(|table| format!("DESCRIBE {}", name(table)));
        for ((namespace, table), columns) in
            part.iter().zip(query_column(client, statements, 0).await?)
        {
            schema
                .namespaces
                .entry(namespace.clone())
                .or_default()
                .insert(table.clone(), columns);
        }
    }
    Ok(schema)
}

/// Runs the statements in one request, and returns the strings in one column of each result.
async fn query_column(
    client: &Client,
    statements: impl Iterator<Item = String>,
    column: usize,
) -> Result<Vec<Vec<String>>, Error> {
    let sql = statements.collect::<Vec<_>>().join("; ");
    let response = client.query(sql, &[]).await?;
    let texts = response.results.into_iter().map(|result| {
        let rows = result.rows.unwrap_or_default();
        rows.iter()
            .filter_map(|row| row.get(column)?.as_str().map(str::to_owned))
            .collect()
    });
    Ok(texts.collect())
}
