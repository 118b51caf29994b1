//! Validates what CREATE and ALTER say about a connector. For Kafka, that includes a connection to the brokers.

use std::collections::BTreeMap;
use std::ops::Range;

use kalam_engine::Engine;
use kalam_engine::connectors::NewPositions;
use kalam_model::connector::{ConnectorDef, ConnectorKind};
use kalam_model::topic::StartPosition;

use crate::error::Error;
use crate::kafka::consume::Bound;
use crate::kafka_sink::KafkaSink;
use crate::kafka_source::KafkaSource;
use crate::options::{Options, SECRETS};
use crate::schedule::Scheduler;
use crate::webhook_sink::WebhookSink;

/// The options that decide who receives the secrets. Only an administrator who supplies the secrets again may change one.
const DESTINATION: [&str; 5] = ["URL", "BROKERS", "TLS", "TLS_CA", "SASL"];

/// The options on which the stored offsets and the records in Kafka depend.
const FIXED: [&str; 3] = ["START", "TOPIC", "FORMAT"];

const VALUE_BYTES_MAX: usize = 16 << 10;

/// New values of options. `None` restores the default.
type Changes = BTreeMap<String, Option<String>>;

/// Gives a new definition its options, and returns the positions at which it starts.
pub async fn configure_new(
    engine: &Engine,
    def: &mut ConnectorDef,
    changes: &Changes,
) -> Result<NewPositions, Error> {
    let mut options = changed(Options::default(), changes)?;
    let start = options.choice(
        "START",
        &[
            ("latest", StartPosition::Latest),
            ("earliest", StartPosition::Earliest),
        ],
    )?;
    validate_and_store(engine, def, options).await?;
    if !changes.contains_key("START") {
        match (def.schedule(), def.topic()) {
            (Some(_), None) => return Ok(NewPositions::default()),
            // Neither default is safe for a sink: one drops messages, and the other can repeat their effects.
            (None, Some(topic))
                if engine.topic_status(engine.topic(topic)?.as_ref())?.messages > 0 =>
            {
                return Err(Error::option(
                    "START",
                    "is required, because the topic has messages: 'earliest' sends them, and 'latest' skips them",
                ));
            }
            _ => {}
        }
    }
    positions(engine, def, None, start).await
}

/// Changes the options of an existing definition.
pub async fn configure(
    engine: &Engine,
    def: &mut ConnectorDef,
    changes: &Changes,
) -> Result<(), Error> {
    let any_of = |names: &[&'static str]| {
        names
            .iter()
            .copied()
            .find(|name| changes.contains_key(*name))
    };
    // The keys of an upsert sink depend on its encoding.
    if let Some(name) = any_of(&FIXED).or(any_of(&["ENCODING"]).filter(|_| def.is_upsert())) {
        return Err(Error::option(
            name,
            "cannot be changed: create another connector",
        ));
    }
    let options = match Options::load(engine, def) {
        Err(Error::WrongKey) if any_of(&SECRETS).is_some() => Options::without_secrets(def),
        loaded => loaded?,
    };
    let is_kept = |name: &&str| {
        *name != "URL" && options.0.contains_key(*name) && !changes.contains_key(*name)
    };
    if let Some(moved) = any_of(&DESTINATION)
        && let Some(secret) = SECRETS.into_iter().find(is_kept)
    {
        return Err(Error::option(
            secret,
            format!("must be set again when {moved} changes"),
        ));
    }
    validate_and_store(engine, def, changed(options, changes)?).await
}

/// Resolves a position in one partition or in all. For a source, it asks Kafka for the offsets.
pub async fn positions(
    engine: &Engine,
    def: &ConnectorDef,
    partition: Option<u32>,
    start: StartPosition,
) -> Result<NewPositions, Error> {
    if let Some(topic) = def.topic() {
        let chosen = choose(engine.topic(topic)?.partitions.into(), partition, start)?;
        return Ok(NewPositions {
            by_partition: chosen.map(|partition| (partition, start)).collect(),
            topic_id: None,
        });
    }
    if def.schedule().is_some() {
        return Err(Error::NoTopic);
    }
    let topic = KafkaSource::new(Options::load(engine, def)?)?
        .kafka
        .connect()
        .await?;
    let (chosen, mut by_partition) = (choose(topic.partitions, partition, start)?, BTreeMap::new());
    for mut leader in topic.leaders {
        leader.partitions.retain(|index| chosen.contains(index));
        if leader.partitions.is_empty() {
            continue;
        }
        let (earliest, latest) = (
            leader.offsets(Bound::Earliest).await?,
            leader.offsets(Bound::Latest).await?,
        );
        for ((partition, first), end) in earliest.into_iter().zip(latest.into_values()) {
            let offset = match start {
                StartPosition::Earliest => first,
                StartPosition::Latest => end,
                StartPosition::Offset(offset) if (first..=end).contains(&offset) => offset,
                StartPosition::Offset(offset) => {
                    return Err(Error::Unreadable {
                        partition,
                        offset,
                        reason: format!("the offset must be from {first} to {end}"),
                    });
                }
            };
            by_partition.insert(partition, StartPosition::Offset(offset));
        }
    }
    match topic.outage {
        Some(error) if by_partition.len() < chosen.len() => Err(error),
        _ => Ok(NewPositions {
            by_partition,
            topic_id: topic.id,
        }),
    }
}

fn changed(mut options: Options, changes: &Changes) -> Result<Options, Error> {
    for (name, value) in changes {
        match value {
            Some(value) if value.len() > VALUE_BYTES_MAX => {
                return Err(Error::option(
                    name,
                    format!("is longer than {VALUE_BYTES_MAX} bytes"),
                ));
            }
            Some(value) => drop(options.0.insert(name.clone(), value.clone())),
            None => drop(
                options
                    .text(name)
                    .ok_or_else(|| Error::option(name, "is not set"))?,
            ),
        }
    }
    Ok(options)
}

async fn validate_and_store(
    engine: &Engine,
    def: &mut ConnectorDef,
    options: Options,
) -> Result<(), Error> {
    let kafka = match &def.kind {
        ConnectorKind::Schedule(schedule) => {
            Scheduler::new(schedule, options.clone())?;
            return options.store(engine, def);
        }
        ConnectorKind::WebhookSink { .. } => {
            def.endpoint = WebhookSink::new(options.clone())?.endpoint.public_url();
            return options.store(engine, def);
        }
        ConnectorKind::KafkaSink { .. } => KafkaSink::new(options.clone())?.kafka,
        ConnectorKind::KafkaSource { .. } => KafkaSource::new(options.clone())?.kafka,
    };
    kafka.connect().await?;
    def.endpoint = kafka.brokers();
    options.store(engine, def)
}

fn choose(
    partitions: u32,
    partition: Option<u32>,
    start: StartPosition,
) -> Result<Range<u32>, Error> {
    match (partition, start) {
        (Some(partition), _) if partition >= partitions => Err(Error::NoPartition {
            partition,
            partitions,
        }),
        (Some(partition), _) => Ok(partition..partition + 1),
        (None, StartPosition::Offset(_)) if partitions > 1 => Err(Error::AmbiguousOffset),
        (None, _) => Ok(0..partitions),
    }
}
