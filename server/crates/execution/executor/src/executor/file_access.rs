//! Checks the permissions of uploads and downloads. A file has the read permissions of its row (I20).

use std::sync::Arc;
use std::time::Duration;

use kalam_engine::NewUpload;
use kalam_engine::cluster::UserRows;
use kalam_link_core::http::SqlRequest;
use kalam_model::{Caller, Namespace, Policy, PolicyCommand, Scope, TableDef, UploadId, UserId};
use kalam_query::request::statement_env::{RequestMeta, StatementEnv};
use kalam_query_runtime::Error;
use kalam_query_runtime::error::file::FileError;
use kalam_query_runtime::names::table_lookup;
use kalam_segment::uploaded_file::UploadedFile;
use kalam_sql::statement::{Statement, TableRef};
use kalam_store::{Lookup, uploads};
use serde_json::Value as Json;

use super::Executor;
use super::file_placeholders::replace_file_placeholders;
use crate::statements::users;

/// A request to a route under `/v1/files`.
#[derive(Clone, Copy)]
pub struct FileRequest<'a> {
    pub caller: &'a Caller,
    /// The user that the caller impersonates, as with EXECUTE AS USER.
    pub as_user: Option<&'a str>,
    pub namespace: &'a str,
    pub table: &'a str,
    pub meta: RequestMeta<'a>,
}

/// A slice to which a user may upload.
pub struct UploadTarget {
    table: Arc<TableDef>,
    scope: Scope,
    uploader: UserId,
}

impl UploadTarget {
    #[must_use]
    pub fn upload<'a>(&'a self, name: &'a str) -> NewUpload<'a> {
        NewUpload {
            table: &self.table,
            scope: &self.scope,
            uploader: &self.uploader,
            name,
        }
    }
}

/// The statement of a multipart request, in which each `FILE('key')` has become a parameter.
pub struct MultipartStatement {
    /// The request, whose last parameters are those of `keys`. They are NULL until the files are uploaded.
    pub request: SqlRequest,
    pub keys: Vec<String>,
    pub target: UploadTarget,
}

impl Executor {
    /// Checks that the caller may upload to a table.
    pub async fn upload_target(&self, request: FileRequest<'_>) -> Result<UploadTarget, Error> {
        let (caller, reference) = self.admit_file_request(request).await?;
        target(
            &StatementEnv::new(
                &self.state,
                &caller,
                Namespace::default_namespace(),
                request.meta,
            ),
            &reference,
        )
    }

    /// Parses the statement of a multipart request, and checks that the caller may upload to its table.
    pub async fn prepare_multipart(
        &self,
        caller: &Caller,
        mut request: SqlRequest,
        meta: RequestMeta<'_>,
    ) -> Result<MultipartStatement, Error> {
        let _memory = self.admit(caller, &request).await?;
        self.state.engine.catch_up(Duration::ZERO).await?;
        let params = request.params.get_or_insert_default();
        let (sql, keys) = replace_file_placeholders(&request.sql, params.len())?;
        params.resize(params.len() + keys.len(), Json::Null);
        request.sql = sql;

        let (expanded, _) = self.normalize(&request)?;
        let (script, env) = self.open(caller, &expanded, meta)?;
        let [prepared] = &script.statements[..] else {
            return Err(FileError::NotOneWrite.into());
        };
        let (impersonated, statement) =
            users::unwrap_execute_as(&env, &prepared.parsed.statement).await?;
        let is_write = matches!(statement, Statement::Insert(_) | Statement::Update(_));
        let reference = statement
            .written_table()
            .filter(|_| is_write)
            .ok_or(FileError::NotOneWrite)?;
        let caller = impersonated.as_ref().unwrap_or(caller);
        let target = target(&StatementEnv { caller, ..env }, reference)?;
        Ok(MultipartStatement {
            request,
            keys,
            target,
        })
    }

    /// Returns a file if the caller may read the row that refers to it.
    pub async fn find_file(
        &self,
        request: FileRequest<'_>,
        id: UploadId,
    ) -> Result<UploadedFile, Error> {
        let (caller, reference) = self.admit_file_request(request).await?;
        let env = StatementEnv::new(
            &self.state,
            &caller,
            Namespace::default_namespace(),
            request.meta,
        );
        let found = env.read_with_deadline(find(&env, &reference, id)).await?;
        Ok(found.ok_or(FileError::NotFound)?)
    }

    /// Catches up with the cluster (I19), and returns the effective caller and the table's name.
    async fn admit_file_request(
        &self,
        request: FileRequest<'_>,
    ) -> Result<(Caller, TableRef), Error> {
        let as_user = request.as_user.and_then(UserId::new);
        let rows = UserRows::of(as_user.as_ref().unwrap_or(&request.caller.user));
        self.state
            .engine
            .catch_up_with(rows, Duration::ZERO)
            .await?;
        let public = self.state.engine.catalog().public_schema();
        let reference = TableRef {
            namespace: Some(public.resolve(request.namespace).to_owned()),
            name: request.table.to_owned(),
        };
        let Some(user) = request
            .as_user
            .filter(|user| *user != request.caller.user.as_str())
        else {
            return Ok((request.caller.clone(), reference));
        };
        let env = StatementEnv::new(
            &self.state,
            request.caller,
            Namespace::default_namespace(),
            request.meta,
        );
        let table = table_lookup::table_id(&env.namespace, &reference).map(|id| id.to_string());
        let (caller, audit) = users::impersonate_for_tables(&env, user, table.as_slice()).await?;
        audit.write(env.state).await?;
        Ok((caller, reference))
    }
}

fn target(env: &StatementEnv<'_>, reference: &TableRef) -> Result<UploadTarget, Error> {
    let (catalog, caller) = (env.catalog(), env.caller);
    let table = table_lookup::visible_table(&catalog, caller, &env.namespace, reference)?;
    let (scope, def) = (
        table_lookup::write_scope(&catalog, caller, &table)?,
        &table.def,
    );
    // The policies are checked against the row later. Without a permissive write policy, every row would be rejected.
    let allows_rows = |policy: &Policy| {
        !policy.is_restrictive
            && matches!(
                policy.command,
                PolicyCommand::All | PolicyCommand::Insert | PolicyCommand::Update
            )
    };
    if caller.is_subject_to_policies(def) && !def.policies.iter().flatten().any(allows_rows) {
        return Err(Error::permission_denied(format!("write to `{}`", def.id)));
    }
    if !def.has_file_column() {
        return Err(FileError::NoFileColumn {
            table: def.id.clone(),
        }
        .into());
    }
    Ok(UploadTarget {
        table: Arc::clone(def),
        scope,
        uploader: caller.user.clone(),
    })
}

async fn find(
    env: &StatementEnv<'_>,
    reference: &TableRef,
    id: UploadId,
) -> Result<Option<UploadedFile>, Error> {
    let view = env.read_view();
    let name = table_lookup::table_id(&env.namespace, reference);
    let Some((table, _)) =
        name.and_then(|name| table_lookup::readable(&view.catalog, env.caller, &name))
    else {
        return Ok(None);
    };
    let reader = env.permissions(&view).reader(table, env.now).await?;
    let Some(upload) = uploads::get(&view.snapshot, reader.slice(), id)? else {
        return Ok(None);
    };
    let is_visible = match uploads::row_of(&view.snapshot, Some(&table.def), &upload)? {
        Some(key) if reader.checks_whole_rows() => {
            Lookup::new(reader).by_key(key, &[]).await?.is_some()
        }
        Some(key) => reader.seq_of(key)?.is_some(),
        None => false,
    };
    if !is_visible {
        return Ok(None);
    }
    Ok(uploads::open(&view.snapshot, upload)?)
}
