//! CREATE API KEY, DROP API KEY and SHOW API KEYS. The caller must be allowed to manage the key's account.
//!
//! The response to CREATE API KEY is the only place where the key ever appears. These statements do not store their
//! responses for a `request_id`.

use kalam_engine::users::NewApiKey;
use kalam_link_core::{DataType, Value};
use kalam_model::Timestamp;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::output::result::StatementResult;
use kalam_query_runtime::system::api_keys;
use kalam_sql::parse::api_key::ApiKeyStatement;

use super::users::{manageable_account, require_admin, require_rank};

pub(super) const CREATED: &[(&str, DataType)] = &[
    ("name", DataType::Text),
    ("user_id", DataType::Text),
    ("api_key", DataType::Text),
    ("expires_at", DataType::DateTime),
];

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &ApiKeyStatement,
) -> Result<StatementResult, Error> {
    require_admin(env, "manage API keys")?;
    match statement {
        ApiKeyStatement::Create {
            name,
            user,
            expires_at,
        } => create(env, name, user, *expires_at).await,
        ApiKeyStatement::Drop { name, if_exists } => {
            let dropped = match remove(env, name).await {
                Ok(()) => Ok(()),
                Err(Error::Engine(error)) => Err(error),
                Err(other) => return Err(other),
            };
            env.dropped(&format!("API key '{name}'"), *if_exists, dropped)
        }
        ApiKeyStatement::Show => {
            let rows = api_keys::rows(&env.state.engine.snapshot(), env.now)?;
            Ok(env.rows(api_keys::COLUMNS, &rows))
        }
    }
}

async fn create(
    env: &StatementEnv<'_>,
    name: &str,
    user: &str,
    expires_at: Option<Timestamp>,
) -> Result<StatementResult, Error> {
    let account = manageable_account(env, user)?;
    let creator = env.caller.actor.as_ref().unwrap_or(&env.caller.user);
    let new = NewApiKey {
        name: name.to_owned(),
        created_by: creator.clone(),
        expires_at,
    };
    let users = env.state.engine.users();
    let key = env
        .audited(
            "CREATE_API_KEY",
            &format!("{name} for {user}"),
            users.create_api_key(&account, new, env.now),
        )
        .await?;
    let row = vec![
        Value::Text(name.to_owned()),
        Value::Text(user.to_owned()),
        Value::Text(key),
        expires_at.map_or(Value::Null, |end| Value::DateTime(end.0)),
    ];
    Ok(StatementResult {
        message: Some(format!("API key '{name}' created: it is only shown once")),
        ..env.rows(CREATED, &[row])
    })
}

async fn remove(env: &StatementEnv<'_>, name: &str) -> Result<(), Error> {
    let users = env.state.engine.users();
    let key = users.api_key_by_name(name)?;
    if let Some(account) = users.get(&key.user)? {
        require_rank(env, account.role)?;
    }
    let target = format!("{name} for {}", key.user);
    let dropping = users.drop_api_key(&key);
    Ok(env.audited("DROP_API_KEY", &target, dropping).await?)
}
