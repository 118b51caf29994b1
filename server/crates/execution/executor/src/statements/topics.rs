//! The statements for topics. Administrators create and alter topics, and services consume them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kalam_engine::topics::{Consume, ConsumeResult, Delivery, Report, ReportOutcome, ReportTarget};
use kalam_link_core::{DataType, Value};
use kalam_model::topic::{
    Incarnation, Operation, Resolution, TopicDef, TopicNumber, TopicRejection, TopicSource,
};
use kalam_model::{Action, ColumnId, SqlVersion, TableDef, TableKind, Timestamp};
use kalam_query::request::impersonation_audit::PendingAudit;
use kalam_query::request::statement_env::StatementEnv;
use kalam_query_runtime::Error;
use kalam_query_runtime::names::table_lookup;
use kalam_query_runtime::output::result::{self, StatementResult};
use kalam_query_runtime::system::{topics, unsigned};
use kalam_sql::parse::topic::{AlterTopic, ResolveFailed, TopicStatement, bind_condition};
use kalam_sql::statement::{IfExists, TableRef};

use super::ddl::tables;
use super::users::require_admin;

/// The maximum number of attempts when the topic is altered concurrently.
const ATTEMPTS_MAX: u32 = 8;

/// The message for a stale acknowledgement. It is not an error, because a worker stops on errors and should survive
/// DROP GROUP.
const STALE_ACK: &str = "Ignored offsets that were not delivered since the last restart, failover, or drop of the topic or group";

pub(super) const MESSAGE_COLUMNS: &[(&str, DataType)] = &[
    ("topic_id", DataType::Text),
    ("partition_id", DataType::Int),
    ("offset", DataType::BigInt),
    ("key", DataType::Json),
    ("payload", DataType::Json),
    ("timestamp_ms", DataType::BigInt),
    ("user", DataType::Text),
    ("op", DataType::Text),
    ("table_id", DataType::Text),
    ("attempt", DataType::Int),
    ("incarnation", DataType::BigInt),
    ("ordering_key", DataType::BigInt),
    ("max_attempts", DataType::Int),
];

/// Runs a topic statement. Permissions are checked first, so that a permission error does not reveal which topics
/// exist.
pub(crate) async fn run(
    env: &StatementEnv<'_>,
    statement: &TopicStatement,
) -> Result<StatementResult, Error> {
    use TopicStatement as S;
    if !matches!(statement, S::Show | S::Consume { .. } | S::Report { .. }) {
        require_admin(env, "manage topics, which needs the role dba")?;
    } else if !env.caller.may(Action::Consume) {
        return Err(kalam_engine::Error::MayNotConsume.into());
    }
    match statement {
        S::Create {
            topic,
            if_exists,
            partitions,
            retention_hours,
        } => {
            let def = TopicDef {
                number: TopicNumber(0),
                id: table_lookup::new_table_id(&env.catalog(), &env.namespace, topic)?,
                partitions: *partitions,
                retention_hours: retention_hours.unwrap_or(TopicDef::RETENTION_HOURS_DEFAULT),
                has_explicit_retention: retention_hours.is_some(),
                sources: Vec::new(),
                revision: 1,
                created_at: env.now,
                attempts_max: BTreeMap::new(),
            };
            create(env, def, *if_exists).await
        }
        S::ResolveFailed { topic, what } => {
            resolve_failed(env, &*existing(env, topic)?, what).await
        }
        S::Alter { topic, change } => alter(env, topic, change).await,
        S::Clear { topic } => {
            let def = existing(env, topic)?;
            let clearing = env.state.engine.clear_topic(&def);
            env.audited("CLEAR_TOPIC", &def.id.to_string(), clearing)
                .await?;
            Ok(confirm(env, &def, "cleared"))
        }
        S::Drop { topic, if_exists } => remove(env, topic, *if_exists).await,
        S::Show => {
            let rows = topics::rows_of_topics(&env.state.engine, &env.catalog())?;
            Ok(env.rows(topics::TOPIC_COLUMNS, &rows))
        }
        S::Consume { topic, consume } => {
            consume_messages(env, &*existing(env, topic)?, consume).await
        }
        S::Report {
            topic,
            target,
            report,
        } => report_messages(env, &*existing(env, topic)?, target, report).await,
    }
}

async fn create(
    env: &StatementEnv<'_>,
    def: TopicDef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    let (target, creating) = (def.id.to_string(), env.state.engine.put_topic(def.clone()));
    match env.audited("CREATE_TOPIC", &target, creating).await {
        Ok(()) => Ok(confirm(env, &def, "created")),
        Err(kalam_engine::Error::Exists { .. }) if if_exists == IfExists::Ignore => {
            Ok(env.message(format!("Topic '{}' already exists", def.id)))
        }
        Err(error) => Err(error.into()),
    }
}

async fn alter(
    env: &StatementEnv<'_>,
    topic: &TableRef,
    change: &AlterTopic,
) -> Result<StatementResult, Error> {
    for _ in 0..ATTEMPTS_MAX {
        let def = existing(env, topic)?;
        let (target, altering) = (def.id.to_string(), try_to_alter(env, &def, change));
        let altered = match change {
            // The leader drops a consumer group, because it has the group's leases.
            AlterTopic::DropGroup { .. } => {
                env.audited_ahead("ALTER_TOPIC", &target, altering).await
            }
            _ => env.audited("ALTER_TOPIC", &target, altering).await,
        };
        match altered {
            Ok(()) => return Ok(confirm(env, &def, "altered")),
            Err(Error::Engine(kalam_engine::Error::Conflict)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::Conflict)
}

async fn try_to_alter(
    env: &StatementEnv<'_>,
    def: &TopicDef,
    change: &AlterTopic,
) -> Result<(), Error> {
    let engine = &env.state.engine;
    let mut next = def.clone();
    next.revision += 1;
    match change {
        AlterTopic::AddSource {
            table,
            operation,
            condition,
            options,
        } => {
            let table = &tables::target_table(env, table)?.def;
            let source = TopicSource {
                table: table.number,
                operation: *operation,
                condition: condition.clone(),
                payload: options.payload,
                ordering_column: (options.ordering_key.as_deref())
                    .map(|name| ordering_column(table, name))
                    .transpose()?,
                // The sources of a topic share queues, so they must follow the same rule.
                normalizes_key: options.ordering_key.is_some() && def.normalizes_keys(),
                sql_version: SqlVersion::CURRENT,
            };
            // An outdated source is replaced atomically, because the writes after a DROP SOURCE would have no messages.
            if let Some(index) = find_source(def, table, *operation)
                && (env.catalog().change_in_source(&def.sources[index])).is_some()
            {
                next.sources.remove(index);
            }
            check_new_source(&next, table, &source)?;
            if let Some(sql) = &source.condition {
                kalam_sql::zone_dependence::check(sql, table, DataType::Boolean, env.time_zone())?;
            }
            next.sources.push(source);
        }
        AlterTopic::DropSource { table, operation } => {
            let table = &tables::target_table(env, table)?.def;
            let index = find_source(def, table, *operation);
            next.sources
                .remove(index.ok_or(kalam_engine::Error::NotFound {
                    kind: "source",
                    name: source_name(table, *operation),
                })?);
        }
        AlterTopic::SetRetention { hours } => {
            next.retention_hours = hours.unwrap_or(TopicDef::RETENTION_HOURS_DEFAULT);
            next.has_explicit_retention = hours.is_some();
        }
        AlterTopic::SetAttemptsMax { group, attempts } => {
            next.attempts_max.remove(group);
            next.attempts_max
                .extend(attempts.map(|max| (group.clone(), max)));
            if next.attempts_max.len() > TopicDef::GROUPS_MAX {
                return Err(kalam_engine::Error::from(TopicRejection::TooManyGroups).into());
            }
        }
        AlterTopic::DropGroup { group } => return Ok(engine.drop_group(def, group).await?),
    }
    let keeps_longer = (def.retention_limit_hours())
        .is_some_and(|old| next.retention_limit_hours().is_none_or(|new| new > old));
    engine.put_topic(next).await?;
    if keeps_longer {
        // Remove the expired messages, so that a longer retention does not bring back messages that consumer groups
        // have already skipped.
        engine.expire_messages(def).await?;
    }
    Ok(())
}

fn ordering_column(table: &TableDef, name: &str) -> Result<ColumnId, Error> {
    let index = table.column_index(name).ok_or_else(|| {
        Error::definition(&table.id, format!("ORDERING_KEY names no column: `{name}`"))
    })?;
    Ok(table.columns[index].id)
}

async fn resolve_failed(
    env: &StatementEnv<'_>,
    def: &TopicDef,
    what: &ResolveFailed,
) -> Result<StatementResult, Error> {
    let (action, verb) = match what.resolution {
        Resolution::Retry => ("RETRY_FAILED_MESSAGES", "Retried"),
        Resolution::Drop => ("DROP_FAILED_MESSAGES", "Dropped"),
    };
    let resolving = async { Ok(env.state.engine.resolve_failed(def, what).await?) };
    let count = env
        .audited_ahead(action, &def.id.to_string(), resolving)
        .await?;
    let mut result = env.message(format!("{verb} {count} failed message(s)"));
    result.row_count = count;
    Ok(result)
}

fn check_new_source(def: &TopicDef, table: &TableDef, source: &TopicSource) -> Result<(), Error> {
    if find_source(def, table, source.operation).is_some() {
        return Err(Error::already_exists(
            "source",
            source_name(table, source.operation),
        ));
    }
    if table.kind == TableKind::Stream && source.operation == Operation::Update {
        let reason = "rows of a STREAM table are never updated";
        return Err(Error::definition(&def.id, reason));
    }
    if let Some(condition) = &source.condition {
        bind_condition(condition, table)?;
    }
    Ok(())
}

fn find_source(def: &TopicDef, table: &TableDef, operation: Operation) -> Option<usize> {
    let mut sources = def.sources.iter();
    sources.position(|source| (source.table, source.operation) == (table.number, operation))
}

fn source_name(table: &TableDef, operation: Operation) -> String {
    format!("{} ON {}", table.id, operation.as_str().to_uppercase())
}

async fn remove(
    env: &StatementEnv<'_>,
    topic: &TableRef,
    if_exists: IfExists,
) -> Result<StatementResult, Error> {
    let dropped = async {
        let def = existing(env, topic)?;
        let dropping = env.state.engine.drop_topic(&def);
        env.audited("DROP_TOPIC", &def.id.to_string(), dropping)
            .await?;
        Ok(def)
    };
    match dropped.await {
        Ok(def) => Ok(confirm(env, &def, "dropped")),
        Err(Error::Engine(kalam_engine::Error::NotFound { name, .. }))
            if if_exists == IfExists::Ignore =>
        {
            Ok(env.message(format!("Topic '{name}' not found")))
        }
        Err(error) => Err(error),
    }
}

fn confirm(env: &StatementEnv<'_>, def: &TopicDef, verb: &str) -> StatementResult {
    env.message(format!("Topic '{}' {verb} successfully", def.id))
}

async fn consume_messages(
    env: &StatementEnv<'_>,
    def: &TopicDef,
    consume: &Consume,
) -> Result<StatementResult, Error> {
    let rows_max = usize::try_from(env.state.limits.result_rows_max).unwrap_or(usize::MAX);
    let consume = Consume {
        limit: consume.limit.min(rows_max),
        ..consume.clone()
    };
    let consumed = consume_audited(env, def, &consume).await?;
    let name = def.id.to_string();
    let deliveries = consumed.deliveries.into_iter();
    let rows = Vec::from_iter(deliveries.map(|delivery| row(&name, delivery)));
    let (fields, skipped) = (result::fields(MESSAGE_COLUMNS), consumed.skipped);
    Ok(StatementResult {
        message: (skipped > 0)
            .then(|| format!("Skipped {skipped} message(s) that this account may not read")),
        ..result::rows(&env.caller.user, fields, &rows)
    })
}

/// Consumes messages. An administrator or an impersonator gets other users' rows only after their audit record is stored.
pub(crate) async fn consume_audited(
    env: &StatementEnv<'_>,
    def: &TopicDef,
    consume: &Consume,
) -> Result<ConsumeResult, Error> {
    let worker = env.meta.presence.map(|presence| presence.worker());
    let (engine, caller) = (&env.state.engine, env.caller);
    if consume.group.is_some() {
        engine.users().check_group_access(caller)?;
    }
    let consumed = engine.consume(def, caller, worker, consume).await?;
    if caller.role.is_admin() || caller.actor.is_some() {
        for table in tables_of_other_users(env, &consumed.deliveries) {
            let mut record = env.audit_record("READ_TOPIC", &def.id.to_string(), "allowed");
            // The statement may have waited for minutes.
            record.at = Timestamp::now();
            record.details = Some(table);
            let audit = PendingAudit::new(env.state, record);
            Box::pin(audit.write(env.state)).await?;
        }
    }
    Ok(consumed)
}

/// Returns the per-user tables of the messages that do not belong to the authenticated account.
fn tables_of_other_users(env: &StatementEnv<'_>, deliveries: &[Delivery]) -> BTreeSet<String> {
    let reader = env.caller.actor.as_ref().unwrap_or(&env.caller.user);
    (deliveries.iter().map(|delivery| &delivery.message))
        .filter(|message| message.is_shared != Some(true) && message.user != *reader)
        .map(|message| message.table.clone())
        .collect()
}

fn row(topic: &str, delivery: Delivery) -> Vec<Value> {
    let message = delivery.message;
    vec![
        Value::Text(topic.to_owned()),
        Value::Int(delivery.partition.into()),
        unsigned(message.offset),
        message.key.map_or(Value::Null, Value::Json),
        Value::Json(message.payload),
        unsigned(message.at.unix_ms()),
        Value::Text(message.user.to_string()),
        Value::Text(message.operation.as_str().to_owned()),
        Value::Text(message.table),
        Value::Int(i32::try_from(delivery.attempt).unwrap_or(i32::MAX)),
        delivery
            .incarnation
            .map_or(Value::Null, |Incarnation(at)| Value::BigInt(at.0)),
        (message.ordering_key).map_or(Value::Null, |key| unsigned(key.0)),
        (delivery.attempts_max).map_or(Value::Null, |max| Value::Int(max.cast_signed())),
    ]
}

/// Runs a statement that acknowledges or nacks messages, or extends their lease.
async fn report_messages(
    env: &StatementEnv<'_>,
    def: &TopicDef,
    target: &ReportTarget,
    report: &Report,
) -> Result<StatementResult, Error> {
    env.state.engine.users().check_group_access(env.caller)?;
    let worker = env.meta.presence.map(|presence| presence.worker());
    let (message, count) = match env.state.engine.report(def, target, worker, report).await? {
        ReportOutcome::Acknowledged => ("Acknowledged".to_owned(), 0),
        ReportOutcome::Stale => (STALE_ACK.to_owned(), 0),
        ReportOutcome::Nacked(count) => {
            (format!("Returned {count} message(s) for redelivery"), count)
        }
        ReportOutcome::Extended(count) => {
            (format!("Extended the lease of {count} message(s)"), count)
        }
    };
    let mut result = env.message(message);
    result.row_count = count as u64;
    Ok(result)
}

pub(super) fn existing(env: &StatementEnv<'_>, topic: &TableRef) -> Result<Arc<TopicDef>, Error> {
    let id = table_lookup::table_id(&env.namespace, topic)
        .ok_or_else(|| Error::internal("the parser accepted a malformed name"))?;
    Ok(env.state.engine.topic(&id)?)
}
