//! CREATE, ALTER and DROP STORAGE. This module builds a definition from the clauses, and `kalam_segment` validates it.

use futures::TryFutureExt as _;
use kalam_model::{BucketConfig, PathTemplates, StorageDef, StorageKind, TableOptions};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::cold_tier::{Clause, Clauses};
use kalam_sql::statement::IfExists;
use kalam_store::system_records::STORAGES;
use serde_json::{Map, Value as Json};

pub(crate) fn exists(env: &StatementEnv<'_>, id: &str) -> Result<bool, Error> {
    Ok(id == TableOptions::LOCAL_STORAGE
        || STORAGES.get(&env.state.engine.snapshot(), id)?.is_some())
}

pub(crate) fn require(env: &StatementEnv<'_>, id: &str) -> Result<(), Error> {
    if exists(env, id)? {
        Ok(())
    } else {
        Err(not_found(id))
    }
}

fn not_found(id: &str) -> Error {
    kalam_segment::Error::NoStorage {
        storage: id.to_owned(),
    }
    .into()
}

fn modifiable_storage(env: &StatementEnv<'_>, id: &str) -> Result<StorageDef, Error> {
    if id == TableOptions::LOCAL_STORAGE {
        return Err(Error::definition(
            id,
            "it is the `storage` directory inside the data directory, and cannot be changed or dropped",
        ));
    }
    STORAGES
        .get(&env.state.engine.snapshot(), id)?
        .ok_or_else(|| not_found(id))
}

pub(crate) async fn create(
    env: &StatementEnv<'_>,
    id: &str,
    if_exists: IfExists,
    clauses: &Clauses,
) -> Result<StatementResult, Error> {
    if !exists(env, id)? {
        let def = definition(env, id, clauses).map_err(|reason| Error::definition(id, reason))?;
        let credentials = clauses.get(Clause::Credentials);
        let creating = env.state.engine.put_storage(def, credentials);
        match env.audited("CREATE_STORAGE", id, creating).await {
            Ok(()) => return Ok(env.message(format!("Storage '{id}' created"))),
            Err(kalam_engine::Error::Exists { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    match if_exists {
        IfExists::Ignore => Ok(env.message(format!("Storage '{id}' already exists"))),
        IfExists::Fail => Err(Error::already_exists("storage", id)),
    }
}

pub(crate) async fn alter(
    env: &StatementEnv<'_>,
    id: &str,
    clauses: &Clauses,
) -> Result<StatementResult, Error> {
    let old = modifiable_storage(env, id)?;
    let mut def = StorageDef {
        revision: old.revision + 1,
        updated_at: env.now,
        ..old.clone()
    };
    change(&mut def, clauses).map_err(|reason| Error::definition(id, reason))?;
    let credentials = clauses.get(Clause::Credentials);
    if def.config.prefix != old.config.prefix {
        return Err(Error::definition(
            id,
            "the prefix determines where its files are stored, and cannot be changed",
        ));
    }
    if def.config.endpoint != old.config.endpoint && credentials.is_none() {
        return Err(Error::definition(
            id,
            "changing the endpoint requires new credentials: use SET CONFIG '…' SET CREDENTIALS '…'",
        ));
    }
    let altering = env.state.engine.put_storage(def, credentials);
    env.audited("ALTER_STORAGE", id, altering).await?;
    Ok(env.message(format!("Storage '{id}' altered")))
}

pub(crate) async fn take_lease(env: &StatementEnv<'_>, id: &str) -> Result<StatementResult, Error> {
    modifiable_storage(env, id)?;
    let taking = env.state.engine.cold().take_lease(id.to_owned());
    env.audited_ahead("TAKE_LEASE", id, taking.map_err(Error::Storage))
        .await?;
    Ok(env.message(format!("Storage '{id}' is now leased to this server")))
}

pub(crate) async fn remove(
    env: &StatementEnv<'_>,
    id: &str,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    if if_exists == IfExists::Ignore && !exists(env, id)? {
        return Ok(env.message(format!("Storage '{id}' not found")));
    }
    modifiable_storage(env, id)?;
    let dropping = env.state.engine.cold().drop_storage(id.to_owned());
    let failures = env
        .audited_ahead("DROP_STORAGE", id, dropping.map_err(Error::Storage))
        .await?;
    let outcome = if failures.is_empty() {
        "dropped".to_owned()
    } else {
        format!(
            "dropped, but files may be left in it: {}",
            failures.join("; ")
        )
    };
    Ok(env.message(format!("Storage '{id}' {outcome}")))
}

/// Builds a storage definition. Error messages never quote the statement, because it contains secrets.
fn definition(
    env: &StatementEnv<'_>,
    id: &str,
    clauses: &Clauses,
) -> Result<StorageDef, &'static str> {
    let kind = clauses
        .get(Clause::Type)
        .and_then(|kind| kind.parse().ok())
        .ok_or("TYPE must be 'filesystem', 's3', 'gcs' or 'azure'")?;
    let (base, prefix) = base_and_prefix(
        kind,
        clauses
            .get(Clause::Base)
            .ok_or("PATH or BUCKET is missing")?,
    )?;
    let written = BucketConfig {
        region: clauses.get(Clause::Region).map(str::to_owned),
        prefix: prefix.map(str::to_owned),
        ..BucketConfig::default()
    };
    let mut def = StorageDef {
        id: id.to_owned(),
        kind,
        name: None,
        description: None,
        base: base.to_owned(),
        config: written.clone(),
        templates: PathTemplates::default(),
        sealed_credentials: None,
        revision: 1,
        created_at: env.now,
        updated_at: env.now,
    };
    change(&mut def, clauses)?;
    let differs = |written: &Option<String>, configured| written.is_some() && written != configured;
    if differs(&written.region, &def.config.region) || differs(&written.prefix, &def.config.prefix)
    {
        return Err("CONFIG contradicts REGION or the prefix after BUCKET");
    }
    Ok(def)
}

/// Splits a location into its base and prefix. A bucket may be written as `s3://name/prefix`.
fn base_and_prefix(kind: StorageKind, text: &str) -> Result<(&str, Option<&str>), &'static str> {
    let path = match (kind, text.split_once("://")) {
        (StorageKind::Filesystem, _) => return Ok((text, None)),
        (_, None) => text,
        (StorageKind::S3, Some(("s3", path)))
        | (StorageKind::Gcs, Some(("gs" | "gcs", path)))
        | (StorageKind::Azure, Some(("az" | "azure", path))) => path,
        _ => {
            return Err(
                r#"BUCKET must be a bucket name; put the URL of its server in CONFIG '{"endpoint": "…"}'"#,
            );
        }
    };
    let path = path.trim_end_matches('/');
    Ok(path
        .split_once('/')
        .map_or((path, None), |(name, prefix)| (name, Some(prefix))))
}

fn change(def: &mut StorageDef, clauses: &Clauses) -> Result<(), &'static str> {
    for (clause, text) in [
        (Clause::Name, &mut def.name),
        (Clause::Description, &mut def.description),
    ] {
        *text = clauses.get(clause).map(str::to_owned).or(text.take());
    }
    for (clause, template) in [
        (Clause::SharedTemplate, &mut def.templates.shared),
        (Clause::UserTemplate, &mut def.templates.user),
    ] {
        if let Some(text) = clauses.get(clause) {
            text.trim_end_matches('/').clone_into(template);
        }
    }
    if let Some(json) = clauses.get(Clause::Config) {
        def.config = merged(&def.config, json)
            .ok_or("CONFIG must be a JSON object with the strings region, endpoint, account and prefix, the booleans path_style and allow_http, and no other key")?;
    }
    Ok(())
}

/// Merges `json` into a configuration. Omitted keys keep their values, and `null` removes a key.
fn merged(old: &BucketConfig, json: &str) -> Option<BucketConfig> {
    let mut keys = serde_json::to_value(old).ok()?;
    keys.as_object_mut()?
        .extend(serde_json::from_str::<Map<String, Json>>(json).ok()?);
    let mut config: BucketConfig = serde_json::from_value(keys).ok()?;
    for text in [&mut config.endpoint, &mut config.prefix] {
        *text = text
            .as_deref()
            .map(|text| text.trim_matches('/').to_owned())
            .filter(|text| !text.is_empty());
    }
    Some(config)
}
