//! CREATE, ALTER and DROP of sinks, sources and schedules. `kalam-connectors` validates the options and runs the connectors.

use std::collections::BTreeMap;

use kalam_engine::connectors::NewPositions;
use kalam_model::connector::{
    ConnectorDef, ConnectorKind, ConnectorNumber, ConnectorState, Direction, Schedule, Timing,
};
use kalam_model::{Role, TableId, TableKind, UserId};
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::StatementResult;
use kalam_sql::parse::connector::{
    AlterConnector, ConnectorAction, ConnectorOptions, ConnectorStatement, NewConnector,
    scheduled_text,
};
use kalam_sql::statement::IfExists;
use kalam_store::connectors::CONNECTORS;

use super::ddl::tables;
use super::users::{require_admin, require_rank, user_id};
use super::{schedules, topics};

pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &ConnectorStatement,
) -> Result<StatementResult, Error> {
    require_admin(env, "manage sinks, sources and schedules")?;
    let ConnectorStatement {
        direction,
        name,
        action,
    } = statement;
    let id = table_lookup::table_id(&env.namespace, name)
        .ok_or_else(|| Error::internal("the parser accepted a malformed name"))?;
    let stored = CONNECTORS
        .get(&env.state.engine.snapshot(), &id)?
        .filter(|def| def.direction() == *direction);
    let noun = match direction {
        Direction::Sink => "Sink",
        Direction::Source => "Source",
        Direction::Schedule => "Schedule",
    };
    let (suffix, target) = (noun.to_uppercase(), id.to_string());
    let outcome = match (action, stored) {
        (
            ConnectorAction::Create {
                if_exists: IfExists::Ignore,
                ..
            },
            Some(_),
        ) => return Ok(env.message(format!("{noun} '{id}' already exists"))),
        (ConnectorAction::Drop(IfExists::Ignore), None) => {
            return Ok(env.message(format!("{noun} '{id}' not found")));
        }
        (ConnectorAction::Create { kind, options, .. }, _) => {
            let id = table_lookup::new_table_id(&env.catalog(), &env.namespace, name)?;
            let (kind, owner) = resolve(env, &id, kind).await?;
            let creating = create(env, id, kind, owner, options);
            env.audited(&format!("CREATE_{suffix}"), &target, creating)
                .await?;
            "created"
        }
        (_, None) => {
            return Err(Error::not_found(direction.as_str(), id));
        }
        (ConnectorAction::Alter(change), Some(def)) => {
            let altering = alter(env, &def, change);
            env.audited(&format!("ALTER_{suffix}"), &target, altering)
                .await?;
            "altered"
        }
        (ConnectorAction::Drop(_), Some(def)) => {
            let dropping = env.state.engine.drop_connector(&def);
            env.audited(&format!("DROP_{suffix}"), &target, dropping)
                .await?;
            "dropped"
        }
    };
    Ok(env.message(format!("{noun} '{id}' {outcome}")))
}

/// Returns the kind and the owner of a new connector.
async fn resolve(
    env: &StatementEnv<'_>,
    id: &TableId,
    kind: &NewConnector,
) -> Result<(ConnectorKind, UserId), Error> {
    let caller = env.caller.user.clone();
    Ok(match kind {
        NewConnector::WebhookSink { topic } => (
            ConnectorKind::WebhookSink {
                topic: topics::existing(env, topic)?.id.clone(),
            },
            caller,
        ),
        NewConnector::KafkaSink { topic } => (
            ConnectorKind::KafkaSink {
                topic: topics::existing(env, topic)?.id.clone(),
            },
            caller,
        ),
        NewConnector::KafkaSource { table, owner } => {
            let table = &tables::target_table(env, table)?.def;
            if table.kind != TableKind::Shared {
                return Err(Error::definition(
                    id,
                    "a source can write only to a SHARED table",
                ));
            }
            (
                ConnectorKind::KafkaSource {
                    table: table.number,
                },
                new_owner(env, owner)?,
            )
        }
        NewConnector::Schedule {
            timing,
            names_zone,
            topic,
        } => {
            if matches!(timing, Some(Timing::Cron(_)))
                && !*names_zone
                && env.time_zone() != kalam_sql::Zone::UTC
            {
                return Err(Error::Unsupported {
                    what: "a cron pattern in a time zone other than UTC".to_owned(),
                    hint: Some(
                        "give the hours in UTC, and say so: CRON '0 3 * * *' AT TIME ZONE 'UTC'"
                            .to_owned(),
                    ),
                });
            }
            let topic = topic
                .as_ref()
                .map(|name| topics::existing(env, name))
                .transpose()?;
            let schedule = Schedule {
                timing: timing.clone(),
                topic: topic.map(|topic| topic.id.clone()),
                statement: scheduled_text(env.sql)
                    .ok_or(Error::internal("a schedule has no statement"))?
                    .to_owned(),
            };
            schedules::validate(env, id, &schedule).await?;
            (ConnectorKind::Schedule(schedule), caller)
        }
    })
}

async fn create(
    env: &StatementEnv<'_>,
    id: TableId,
    kind: ConnectorKind,
    owner: UserId,
    options: &ConnectorOptions,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let mut def = ConnectorDef {
        number: ConnectorNumber::default(),
        id,
        kind,
        endpoint: String::new(),
        options: BTreeMap::new(),
        sealed_secrets: Vec::new(),
        owner,
        state: ConnectorState::Active,
        revision: 1,
        created_at: env.now,
    };
    let positions = env
        .with_deadline(kalam_connectors::configure_new(
            engine, &mut def, &options.0,
        ))
        .await??;
    Ok(engine.put_connector(def, positions).await?)
}

async fn alter(
    env: &StatementEnv<'_>,
    old: &ConnectorDef,
    change: &AlterConnector,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let (mut def, mut positions) = (old.revised(old.state.clone()), NewPositions::default());
    match change {
        AlterConnector::Pause => def.state = ConnectorState::Paused,
        AlterConnector::Resume => def.state = ConnectorState::Active,
        AlterConnector::Owner(name) => def.owner = new_owner(env, name)?,
        AlterConnector::Set(options) => {
            // Otherwise a dba could redirect the messages that only the role system may read.
            if let Some(owner) = engine.users().get(&def.owner)? {
                require_rank(env, owner.role)?;
            }
            env.with_deadline(kalam_connectors::configure(engine, &mut def, &options.0))
                .await??;
        }
        AlterConnector::Replay { partition, from } => {
            positions = env
                .with_deadline(kalam_connectors::positions(engine, &def, *partition, *from))
                .await??
        }
    }
    Ok(engine.put_connector(def, positions).await?)
}

fn new_owner(env: &StatementEnv<'_>, name: &str) -> Result<UserId, Error> {
    let id = user_id(name)?;
    match env.state.engine.users().active(&id)? {
        Some(account) if account.role >= Role::Service => {
            require_rank(env, account.role).map(|()| id)
        }
        _ => Err(kalam_connectors::Error::UnfitOwner(id).into()),
    }
}
