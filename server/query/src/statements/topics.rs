//! The statements for topics. Administrators create and alter topics, and services consume them.

use std::sync::Arc;

use kalam_engine::topics::{Consume, Delivery, Report, ReportTarget, Reported};
use kalam_link_core::{DataType, Value};
use kalam_model::topic::{Incarnation, Operation, TopicDef, TopicNumber, TopicSource};
use kalam_model::{Action, TableDef, TableKind};
use kalam_sql::statement::{IfExists, Statement, TableRef};
use kalam_sql::topic::{AlterTopic, TopicStatement, bind_condition};

use super::ddl::tables;
use super::users::require_admin;
use crate::error::Error;
use crate::names::table_lookup;
use crate::output::result::{self, Answer};
use crate::request::statement_env::Call;
use crate::system::{natural, topics};

/// The maximum number of attempts when the topic is altered concurrently.
const TRIES_MAX: u32 = 8;

/// The message for a stale acknowledgement. It is not an error, because a worker stops on errors and should survive
/// DROP GROUP.
const STALE_ACK: &str =
    "Ignored offsets that were not delivered since the topic or group was last dropped";

const MESSAGE_COLUMNS: &[(&str, DataType)] = &[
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
];

/// Runs a topic statement. Permissions are checked first, so that a permission error does not reveal which topics
/// exist.
pub(crate) async fn run(call: &Call<'_>, statement: &TopicStatement) -> Result<Answer, Error> {
    use TopicStatement as S;
    if !matches!(statement, S::Show | S::Consume { .. } | S::Report { .. }) {
        require_admin(call, "manage topics")?;
    } else if !call.caller.may(Action::Consume) {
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
                id: table_lookup::new_table_id(&call.catalog(), &call.namespace, topic)?,
                partitions: *partitions,
                retention_hours: *retention_hours,
                sources: Vec::new(),
                revision: 1,
                created_at: call.now,
            };
            create(call, def, *if_exists).await
        }
        S::Alter { topic, change } => alter(call, topic, change).await,
        S::Clear { topic } => {
            let def = existing(call, topic)?;
            call.inner.engine.clear_topic(&def).await?;
            audited(call, "CLEAR_TOPIC", &def, "cleared").await
        }
        S::Drop { topic, if_exists } => remove(call, topic, *if_exists).await,
        S::Show => {
            let rows = topics::rows_of_topics(&call.inner.engine, &call.catalog())?;
            let fields = result::fields(topics::TOPIC_COLUMNS);
            Ok(result::rows(&call.caller.user, fields, &rows))
        }
        S::Consume { topic, consume } => take(call, &*existing(call, topic)?, consume).await,
        S::Report {
            topic,
            target,
            report,
        } => tell(call, &*existing(call, topic)?, target, report).await,
    }
}

/// Returns whether the statement is a long poll, which can take a long time on an idle server.
pub(crate) fn waits(statement: &Statement) -> bool {
    match statement {
        Statement::Topic(topic) => {
            matches!(&**topic, TopicStatement::Consume { consume, .. } if !consume.wait.is_zero())
        }
        Statement::ExecuteAs { statement, .. } => waits(statement),
        _ => false,
    }
}

async fn create(call: &Call<'_>, def: TopicDef, if_exists: IfExists) -> Result<Answer, Error> {
    match call.inner.engine.put_topic(def.clone()).await {
        Ok(()) => audited(call, "CREATE_TOPIC", &def, "created").await,
        Err(kalam_engine::Error::Exists { .. }) if if_exists == IfExists::Ignore => {
            Ok(call.message(format!("Topic '{}' already exists", def.id)))
        }
        Err(error) => Err(error.into()),
    }
}

async fn alter(call: &Call<'_>, topic: &TableRef, change: &AlterTopic) -> Result<Answer, Error> {
    for _ in 0..TRIES_MAX {
        let def = existing(call, topic)?;
        match try_to_alter(call, &def, change).await {
            Ok(()) => return audited(call, "ALTER_TOPIC", &def, "altered").await,
            Err(Error::Engine(kalam_engine::Error::Conflict)) => {}
            Err(error) => return Err(error),
        }
    }
    Err(Error::Conflict)
}

async fn try_to_alter(call: &Call<'_>, def: &TopicDef, change: &AlterTopic) -> Result<(), Error> {
    let engine = &call.inner.engine;
    let mut next = def.clone();
    next.revision += 1;
    match change {
        AlterTopic::AddSource {
            table,
            operation,
            condition,
            payload,
        } => {
            let table = &tables::changeable(call, table)?.def;
            let source = TopicSource {
                table: table.number,
                operation: *operation,
                condition: condition.clone(),
                payload: *payload,
            };
            check_new_source(def, table, &source)?;
            next.sources.push(source);
        }
        AlterTopic::DropSource { table, operation } => {
            let table = &tables::changeable(call, table)?.def;
            let index = find_source(def, table, *operation);
            next.sources
                .remove(index.ok_or(kalam_engine::Error::NotFound {
                    kind: "source",
                    name: source_name(table, *operation),
                })?);
        }
        AlterTopic::SetRetention { hours } => next.retention_hours = *hours,
        AlterTopic::DropGroup { group } => return Ok(engine.drop_group(def, group).await?),
    }
    let keeps_longer = next.retention_hours > def.retention_hours;
    engine.put_topic(next).await?;
    if keeps_longer {
        // Remove the expired messages, so that a longer retention does not bring back messages that consumer groups
        // have already skipped.
        engine.expire_messages(def).await?;
    }
    Ok(())
}

fn check_new_source(def: &TopicDef, table: &TableDef, source: &TopicSource) -> Result<(), Error> {
    if find_source(def, table, source.operation).is_some() {
        return Err(Error::AlreadyExists {
            kind: "source",
            name: source_name(table, source.operation),
        });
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

async fn remove(call: &Call<'_>, topic: &TableRef, if_exists: IfExists) -> Result<Answer, Error> {
    let dropped = async {
        let def = existing(call, topic)?;
        call.inner.engine.drop_topic(&def).await?;
        Ok(def)
    };
    match dropped.await {
        Ok(def) => audited(call, "DROP_TOPIC", &def, "dropped").await,
        Err(Error::Engine(kalam_engine::Error::NotFound { name, .. }))
            if if_exists == IfExists::Ignore =>
        {
            Ok(call.message(format!("Topic '{name}' not found")))
        }
        Err(error) => Err(error),
    }
}

async fn audited(
    call: &Call<'_>,
    action: &str,
    def: &TopicDef,
    done: &str,
) -> Result<Answer, Error> {
    call.audit(action, &def.id.to_string(), "success").await?;
    Ok(call.message(format!("Topic '{}' {done} successfully", def.id)))
}

async fn take(call: &Call<'_>, def: &TopicDef, consume: &Consume) -> Result<Answer, Error> {
    let worker = call.meta.presence.map(|presence| presence.worker());
    let rows_max = usize::try_from(call.inner.limits.result_rows_max).unwrap_or(usize::MAX);
    let consume = Consume {
        limit: consume.limit.min(rows_max),
        ..consume.clone()
    };
    let engine = &call.inner.engine;
    let consumed = engine.consume(def, call.caller, worker, &consume).await?;
    let name = def.id.to_string();
    let deliveries = consumed.deliveries.into_iter();
    let rows = Vec::from_iter(deliveries.map(|delivery| row(&name, delivery)));
    let (fields, skipped) = (result::fields(MESSAGE_COLUMNS), consumed.skipped);
    Ok(Answer {
        message: (skipped > 0)
            .then(|| format!("Skipped {skipped} message(s) that this account may not read")),
        ..result::rows(&call.caller.user, fields, &rows)
    })
}

fn row(topic: &str, delivery: Delivery) -> Vec<Value> {
    let message = delivery.message;
    vec![
        Value::Text(topic.to_owned()),
        Value::Int(delivery.partition.into()),
        natural(message.offset),
        message.key.map_or(Value::Null, Value::Json),
        Value::Json(message.payload),
        natural(message.at.unix_ms()),
        Value::Text(message.user.to_string()),
        Value::Text(message.operation.as_str().to_owned()),
        Value::Text(message.table),
        Value::Int(i32::try_from(delivery.attempt).unwrap_or(i32::MAX)),
        delivery
            .incarnation
            .map_or(Value::Null, |Incarnation(at)| Value::BigInt(at.0)),
    ]
}

/// Runs a statement that acknowledges or nacks messages, or extends their lease.
async fn tell(
    call: &Call<'_>,
    def: &TopicDef,
    target: &ReportTarget,
    report: &Report,
) -> Result<Answer, Error> {
    let worker = call.meta.presence.map(|presence| presence.worker());
    let (message, had) = match call
        .inner
        .engine
        .report(def, target, worker, report)
        .await?
    {
        Reported::Acknowledged => ("Acknowledged".to_owned(), 0),
        Reported::Stale => (STALE_ACK.to_owned(), 0),
        Reported::Returned(had) => (format!("Returned {had} message(s) for redelivery"), had),
        Reported::Kept(had) => (format!("Extended the lease of {had} message(s)"), had),
    };
    let mut answer = call.message(message);
    answer.row_count = had as u64;
    Ok(answer)
}

fn existing(call: &Call<'_>, topic: &TableRef) -> Result<Arc<TopicDef>, Error> {
    let id = table_lookup::table_id(&call.namespace, topic)
        .ok_or_else(|| Error::internal("the parser accepted a malformed name"))?;
    Ok(call.inner.engine.topic(&id)?)
}
