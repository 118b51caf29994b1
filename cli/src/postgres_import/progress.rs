//! Records an unfinished import in the target database. A table is only ever emptied if the record shows that the import has
//! created it.

use std::collections::BTreeSet;

use kalam_link::core::quote;
use kalam_link::{Client, ErrorCode};

use super::ImportError;
use super::plan::Plan;
use super::target::{execute, has_code, query};
use crate::error::Error;

const SOURCE_PREFIX: &str = "source ";
/// The entry which says that all tables are copied and verified.
const ROWS: &str = "rows";

pub(super) struct Progress<'a> {
    client: &'a Client,
    /// The entries of earlier runs.
    entries: BTreeSet<String>,
}

impl<'a> Progress<'a> {
    /// Reads the record, and adds the source and the tables to it. Fails without a change if one of the tables is not the import's.
    pub async fn open(client: &'a Client, source: &str, plan: &Plan) -> Result<Self, Error> {
        let entries = BTreeSet::from_iter(
            strings(client, "SELECT entry FROM kalam_import.progress")
                .await?
                .unwrap_or_default(),
        );
        if let Some(origin) = entries
            .iter()
            .filter_map(|entry| entry.strip_prefix(SOURCE_PREFIX))
            .find(|origin| *origin != source)
        {
            return Err(ImportError::OtherImport {
                origin: origin.to_owned(),
            }
            .into());
        }
        let mut new = vec![format!("{SOURCE_PREFIX}{source}")];
        for table in &plan.tables {
            let entry = format!("table {}", table.name);
            if !entries.contains(&entry)
                && strings(client, &format!("SELECT 1 FROM {} LIMIT 0", table.name))
                    .await?
                    .is_some()
            {
                return Err(ImportError::TableExists {
                    table: table.name.clone(),
                }
                .into());
            }
            new.push(entry);
        }
        let progress = Self { client, entries };
        execute(client, "CREATE NAMESPACE IF NOT EXISTS kalam_import; CREATE SHARED TABLE IF NOT EXISTS kalam_import.progress (entry TEXT PRIMARY KEY)").await?;
        progress.add(&new).await?;
        Ok(progress)
    }

    pub fn is_resumed(&self) -> bool {
        !self.entries.is_empty()
    }

    pub fn has_rows(&self) -> bool {
        self.entries.contains(ROWS)
    }

    pub async fn finish_rows(&self) -> Result<(), Error> {
        self.add(&[ROWS.to_owned()]).await
    }

    pub async fn remove(self) -> Result<(), Error> {
        execute(self.client, "DROP NAMESPACE kalam_import CASCADE")
            .await
            .map(drop)
    }

    async fn add(&self, entries: &[String]) -> Result<(), Error> {
        let rows = Vec::from_iter(
            entries
                .iter()
                .map(|entry| format!("({})", quote::literal(entry))),
        )
        .join(", ");
        execute(
            self.client,
            &format!("INSERT INTO kalam_import.progress VALUES {rows} ON CONFLICT DO NOTHING"),
        )
        .await
        .map(drop)
    }
}

/// Returns the strings that a query selects, or `None` if its table does not exist.
async fn strings(client: &Client, sql: &str) -> Result<Option<Vec<String>>, Error> {
    match query(client, sql).await {
        Err(error)
            if has_code(&error, ErrorCode::TableNotFound)
                || has_code(&error, ErrorCode::NamespaceNotFound) =>
        {
            Ok(None)
        }
        response => {
            let values = response?
                .results
                .into_iter()
                .filter_map(|result| result.rows)
                .flatten()
                .flatten();
            Ok(Some(
                values
                    .filter_map(|value| value.as_str().map(str::to_owned))
                    .collect(),
            ))
        }
    }
}
