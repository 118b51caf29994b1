//! CREATE EXTENSION and DROP EXTENSION. The features are built in, so these statements change only what catalogs show.

use kalam_link_core::diagnostics::Severity;
use kalam_model::object_name::DEFAULT_NAMESPACE;
use kalam_model::{Action, DefinitionChange, Namespace};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::extension::{EXTENSIONS, ExtensionStatement, PLPGSQL, SUPABASE_SCHEMA};
use kalam_sql::statement::IfExists;

use super::{namespaces, require_permission};

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &ExtensionStatement,
) -> Result<StatementResult, Error> {
    use ExtensionStatement::{Create, Drop};
    let (Create {
        name, if_exists, ..
    }
    | Drop { name, if_exists }) = statement;
    let catalog = env.state.engine.catalog();
    let exists = name == PLPGSQL
        || catalog
            .namespaces()
            .any(|def| def.extensions.contains(name));
    match (statement, exists, if_exists) {
        // As in PostgreSQL, this needs no permission. Frameworks send it whenever they start.
        (Create { .. }, true, IfExists::Ignore) => {
            Ok(env.message(format!("Extension '{name}' already exists")))
        }
        (Create { .. }, true, IfExists::Fail) => Err(Error::already_exists("extension", name)),
        (Create { namespace, .. }, false, _) => create(env, name, namespace.as_deref()).await,
        (Drop { .. }, false, IfExists::Ignore) => {
            Ok(env.message(format!("Extension '{name}' not found")))
        }
        (Drop { .. }, false, IfExists::Fail) => Err(Error::not_found("extension", name)),
        (Drop { .. }, true, _) => {
            require_permission(env, Action::ChangeTable)?;
            store(env, "DROP_EXTENSION", name, None).await?;
            Ok(env.message(format!("Extension '{name}' dropped successfully")))
        }
    }
}

async fn create(
    env: &StatementEnv<'_>,
    name: &str,
    namespace: Option<&str>,
) -> Result<StatementResult, Error> {
    require_permission(env, Action::ChangeTable)?;
    let Some((_, _, features)) = EXTENSIONS.into_iter().find(|known| known.0 == name) else {
        let hint = "the supported extensions are vector, citext, unaccent, pgcrypto and uuid-ossp";
        return Err(kalam_sql::Error::unsupported_with_hint(
            format!("the extension `{name}`"),
            hint,
        )
        .into());
    };
    let catalog = env.state.engine.catalog();
    let written = namespace.unwrap_or(env.namespace.as_str());
    let namespace = match namespaces::existing(&catalog, written) {
        Err(_) if written == SUPABASE_SCHEMA => namespaces::existing(&catalog, DEFAULT_NAMESPACE)?,
        found => found?,
    };
    store(env, "CREATE_EXTENSION", name, Some(namespace)).await?;
    let mut result = env.message(format!("Extension '{name}' created successfully"));
    result.notify(
        Severity::Notice,
        format!("extension '{name}' provides only {features}"),
    );
    Ok(result)
}

async fn store(
    env: &StatementEnv<'_>,
    action: &'static str,
    name: &str,
    namespace: Option<Namespace>,
) -> Result<(), Error> {
    let change = DefinitionChange {
        extensions: [(name.to_owned(), namespace)].into(),
        ..DefinitionChange::default()
    };
    Ok(env
        .audited(action, name, env.state.engine.change_definitions(change))
        .await?)
}
