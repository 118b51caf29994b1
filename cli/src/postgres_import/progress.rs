//! Records an unfinished import in the target database. A table is only ever emptied, and a view dropped, if the record shows
//! that the import has created it.

use std::collections::BTreeSet;

use kalam_link::core::quote;
use kalam_link::{Client, ErrorCode};

use super::ImportError;
use super::plan::{Plan, SubjectKind};
use super::target::{execute, has_code, query};
use crate::error::Error;

const SOURCE_PREFIX: &str = "source ";
/// The entry which says that all tables are copied and verified.
const ROWS: &str = "rows";

pub(super) struct Progress<'a> {
    client: &'a Client,
    /// The entries of earlier runs.
    entries: BTreeSet<String>,
    /// The entries for the source and its tables.
    new: Vec<String>,
}

impl<'a> Progress<'a> {
    /// Reads the record, and changes nothing. Fails if one of the tables or views exists and is not the import's.
    pub async fn read(client: &'a Client, source: &str, plan: &Plan) -> Result<Self, Error> {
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
        let views = plan
            .subjects
            .iter()
            .filter(|one| one.kind == SubjectKind::View);
        let tables = plan.tables.iter().map(|table| &table.name);
        for name in tables.chain(views.map(|view| &view.name)) {
            let entry = format!("table {name}");
            if !entries.contains(&entry)
                && strings(client, &format!("SELECT 1 FROM {name} LIMIT 0"))
                    .await?
                    .is_some()
            {
                return Err(ImportError::TableExists {
                    table: name.clone(),
                }
                .into());
            }
            new.push(entry);
        }
        Ok(Self {
            client,
            entries,
            new,
        })
    }

    pub async fn begin(&self) -> Result<(), Error> {
        execute(self.client, "CREATE NAMESPACE IF NOT EXISTS kalam_import; CREATE SHARED TABLE IF NOT EXISTS kalam_import.progress (entry TEXT PRIMARY KEY)").await?;
        self.add(&self.new).await
    }

    /// Returns whether an earlier run has recorded another hash for a part of the source. Records the first one.
    pub async fn has_changed(&self, part: &str, hash: u64) -> Result<bool, Error> {
        let own = format!("{part} {hash}");
        match self.entries.iter().find(|entry| entry.starts_with(part)) {
            Some(first) => Ok(*first != own),
            None => self.add(&[own]).await.map(|()| false),
        }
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

/// Returns the strings that a query selects, or `None` if its table does not exist or has an invalid name.
async fn strings(client: &Client, sql: &str) -> Result<Option<Vec<String>>, Error> {
    match query(client, sql).await {
        Err(error)
            if has_code(&error, ErrorCode::TableNotFound)
                || has_code(&error, ErrorCode::NamespaceNotFound)
                || has_code(&error, ErrorCode::InvalidInput) =>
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
