//! The `Engine` methods for DDL and other metadata changes. Each proposes a command to the meta group and converts a
//! rejection into an error. The data group has applied the change too by the time the method returns.

use std::sync::Arc;

use kalam_jobs::Job;
use kalam_model::IndexOrigin;
use kalam_model::{
    ApplyResult, AuditRecord, Command, DefinitionChange, GroupId, IndexDef, IndexState,
    MetaCommand, Namespace, QueryList, Rejection, SavedQuery, StorageDef, TableDef, TableId,
    Timestamp, UserId, ViewDef,
};
use kalam_state::{Error, Table, expect_done, unexpected};

use super::Engine;

impl Engine {
    pub async fn create_namespace(&self, name: &Namespace, at: Timestamp) -> Result<(), Error> {
        match self
            .meta(MetaCommand::CreateNamespace {
                name: name.clone(),
                at,
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists {
                kind: "namespace",
                name,
            }),
            other => expect_done(other),
        }
    }

    pub async fn describe_namespace(
        &self,
        name: &Namespace,
        description: Option<String>,
    ) -> Result<(), Error> {
        match self
            .meta(MetaCommand::SetNamespaceDescription {
                name: name.clone(),
                description,
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::NamespaceNotFound(name.clone()))
            }
            other => expect_done(other),
        }
    }

    /// Drops an empty namespace. For CASCADE, the caller drops its contents first.
    pub async fn drop_namespace(&self, name: &Namespace) -> Result<(), Error> {
        if *name == Namespace::default_namespace() {
            return Err(Error::NamespaceRequired(name.clone()));
        }
        match self
            .meta(MetaCommand::DropNamespace { name: name.clone() })
            .await?
        {
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::NamespaceNotFound(name.clone()))
            }
            ApplyResult::Rejected(Rejection::NamespaceNotEmpty { .. }) => {
                Err(Error::NamespaceNotEmpty(name.clone()))
            }
            other => expect_done(other),
        }
    }

    /// Creates a table and the ready indexes of its constraints atomically. Fails with `Conflict` if a parent table was
    /// dropped or the name of an index was taken concurrently. The table is assigned a new number.
    pub async fn create_table(
        &self,
        table: TableDef,
        indexes: Vec<IndexDef>,
    ) -> Result<Arc<Table>, Error> {
        let id = table.id.clone();
        let command = if indexes.is_empty() {
            MetaCommand::CreateTable { table }
        } else {
            MetaCommand::CreateTableWithIndexes { table, indexes }
        };
        match self.meta(command).await? {
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Table(def) => self.current_table(&def),
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::NamespaceNotFound(id.namespace))
            }
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists {
                kind: "table",
                name,
            }),
            other => Err(unexpected(other)),
        }
    }

    /// Stores a new version of a table. `def.schema_version` must be one above the version that it was derived from.
    /// Fails with `Conflict` if another statement altered the table first.
    pub async fn alter_table(&self, def: TableDef) -> Result<Arc<Table>, Error> {
        let id = def.id.clone();
        match self.meta(MetaCommand::AlterTable { table: def }).await? {
            ApplyResult::Table(def) => self.current_table(&def),
            ApplyResult::Rejected(Rejection::Missing { .. }) => Err(Error::TableNotFound(id)),
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::Topic(rejection)) => Err(rejection.into()),
            other => Err(unexpected(other)),
        }
    }

    /// Changes routines and tables atomically. Fails with `Conflict` if another statement changed a related definition first.
    pub async fn change_definitions(&self, change: DefinitionChange) -> Result<(), Error> {
        match self
            .meta(MetaCommand::ChangeDefinitions(Box::new(change)))
            .await?
        {
            ApplyResult::Rejected(
                Rejection::Stale | Rejection::Missing { .. } | Rejection::Exists { .. },
            ) => Err(Error::Conflict),
            ApplyResult::Rejected(Rejection::Topic(rejection)) => Err(rejection.into()),
            other => expect_done(other),
        }
    }

    /// Runs [`Catalog::check_routine_dependencies`](kalam_state::Catalog::check_routine_dependencies) ahead of a statement's
    /// first command.
    pub fn check_routine_dependencies(
        &self,
        drops_table: impl Fn(&TableId) -> bool,
        drops_routine: impl Fn(&TableId) -> bool,
    ) -> Result<(), Error> {
        let checked = self
            .catalog()
            .check_routine_dependencies(drops_table, drops_routine);
        checked.map_err(|rejection| unexpected(ApplyResult::Rejected(rejection)))
    }

    /// Fails if a policy reads a column that `new` drops or retypes, ahead of a statement's first command.
    pub fn check_policy_columns(&self, old: &TableDef, new: &TableDef) -> Result<(), Error> {
        let checked = self.catalog().check_policy_columns(old, new);
        checked.map_err(|rejection| unexpected(ApplyResult::Rejected(rejection)))
    }

    /// Drops the table and all of its rows.
    pub async fn drop_table(&self, table: &Table) -> Result<(), Error> {
        let id = table.def.id.clone();
        match self
            .meta(MetaCommand::DropTable {
                id: id.clone(),
                number: table.def.number,
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Missing { .. }) => Err(Error::TableNotFound(id)),
            other => expect_done(other),
        }
    }

    /// Creates an index, which a job then builds without blocking writes. Returns the index with its new number, and
    /// ignores `index.number`.
    pub async fn create_index(&self, table: &Table, index: IndexDef) -> Result<IndexDef, Error> {
        match self.meta(MetaCommand::CreateIndex { index }).await? {
            ApplyResult::Indexes { indexes, .. } if !indexes.is_empty() => {
                Ok(indexes[indexes.len() - 1].clone())
            }
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists {
                kind: "index",
                name,
            }),
            ApplyResult::Rejected(Rejection::NoSuchTable { .. }) => {
                Err(Error::TableNotFound(table.def.id.clone()))
            }
            ApplyResult::Rejected(Rejection::SchemaChanged { .. }) => Err(Error::Conflict),
            other => Err(unexpected(other)),
        }
    }

    /// Returns the job that builds or failed to build an index, or `None` if the index is ready. On a node that is not
    /// the leader, the job fails.
    pub fn index_job(&self, table: &TableId, index: &IndexDef) -> Result<Option<Job>, Error> {
        let catalog = self.catalog();
        let current = catalog.table_by_number(index.table);
        let is_ready = current.is_some_and(|table| {
            let mut indexes = table.indexes.iter();
            indexes.any(|known| known.number == index.number && known.state != IndexState::Building)
        });
        if is_ready {
            return Ok(None);
        }
        // The table may have been renamed since the statement looked it up.
        let table = current.map_or(table, |current| &current.def.id);
        self.indexer.job_of(table, index).map(Some)
    }

    /// Gives a ready index another name or origin.
    pub async fn alter_index(
        &self,
        index: &IndexDef,
        name: String,
        origin: IndexOrigin,
    ) -> Result<(), Error> {
        match self
            .meta(MetaCommand::AlterIndex {
                table: index.table,
                index: index.number,
                name,
                origin,
            })
            .await?
        {
            ApplyResult::Indexes { .. } => Ok(()),
            ApplyResult::Rejected(Rejection::Exists { name }) => Err(Error::Exists {
                kind: "index",
                name,
            }),
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            other => Err(unexpected(other)),
        }
    }

    pub async fn drop_index(&self, index: &IndexDef) -> Result<(), Error> {
        match self
            .meta(MetaCommand::DropIndex {
                table: index.table,
                index: index.number,
            })
            .await?
        {
            ApplyResult::Indexes { .. } => Ok(()),
            ApplyResult::Rejected(Rejection::Stale) => {
                Err(Error::IndexNotFound(index.name.clone()))
            }
            other => Err(unexpected(other)),
        }
    }

    pub async fn put_view(&self, view: ViewDef, replace: bool) -> Result<(), Error> {
        let namespace = view.id.namespace.clone();
        match self.meta(MetaCommand::PutView { view, replace }).await? {
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::NamespaceNotFound(namespace))
            }
            ApplyResult::Rejected(Rejection::Exists { name }) => {
                Err(Error::Exists { kind: "view", name })
            }
            other => expect_done(other),
        }
    }

    pub async fn drop_view(&self, id: &TableId) -> Result<(), Error> {
        match self.meta(MetaCommand::DropView { id: id.clone() }).await? {
            ApplyResult::Rejected(Rejection::Missing { .. }) => {
                Err(Error::ViewNotFound(id.clone()))
            }
            other => expect_done(other),
        }
    }

    /// Creates or alters a storage. `def.revision` must be 1 for a new storage, and otherwise one above the revision
    /// that it was derived from.
    pub async fn put_storage(
        &self,
        mut def: StorageDef,
        credentials: Option<&str>,
    ) -> Result<(), Error> {
        let existing = kalam_store::system_records::STORAGES.all(&self.snapshot())?;
        self.store()
            .files()?
            .prepare_definition(&mut def, credentials, &existing)?;
        if self.layout().is_split() && !def.templates.separate_scopes() {
            return Err(Error::AmbiguousTemplates { storage: def.id });
        }
        let (name, is_new) = (def.id.clone(), def.revision == 1);
        match self
            .meta(MetaCommand::PutStorage {
                storage: Box::new(def),
            })
            .await?
        {
            ApplyResult::Rejected(Rejection::Stale) if is_new => Err(Error::Exists {
                kind: "storage",
                name,
            }),
            ApplyResult::Rejected(Rejection::Stale) => Err(Error::Conflict),
            ApplyResult::Done if is_new => self.cold().own_storage(name).await,
            other => expect_done(other),
        }
    }

    /// Appends a record to the audit log.
    pub async fn audit(&self, record: AuditRecord) -> Result<(), Error> {
        expect_done(self.meta(MetaCommand::Audit { record }).await?)
    }

    pub async fn save_query(
        &self,
        user: UserId,
        list: QueryList,
        query: SavedQuery,
    ) -> Result<(), Error> {
        match self
            .meta(MetaCommand::SaveQuery { user, list, query })
            .await?
        {
            ApplyResult::Rejected(Rejection::ListFull) => Err(Error::QueryListFull),
            other => expect_done(other),
        }
    }

    /// Deletes the named query, or the whole list if `name` is `None`.
    pub async fn delete_queries(
        &self,
        user: UserId,
        list: QueryList,
        name: Option<String>,
    ) -> Result<(), Error> {
        match self
            .meta(MetaCommand::ForgetQueries { user, list, name })
            .await?
        {
            ApplyResult::Rejected(Rejection::Missing { name }) => Err(Error::NotFound {
                kind: "saved query",
                name,
            }),
            other => expect_done(other),
        }
    }

    pub(crate) async fn meta(&self, command: MetaCommand) -> Result<ApplyResult, Error> {
        self.propose(GroupId::Meta, Command::Meta(command)).await
    }

    /// Returns the table that a command has just created or altered. Fails if it has been dropped since.
    fn current_table(&self, def: &TableDef) -> Result<Arc<Table>, Error> {
        self.catalog()
            .table_by_number(def.number)
            .cloned()
            .ok_or_else(|| Error::TableNotFound(def.id.clone()))
    }
}
