//! A Kafka client for one topic, on the codec of `kafka-protocol` (decision 22).
//!
//! The client never retries. A partition that has failed is left out until its connector reconnects, with new metadata.

mod connection;
pub(crate) mod consume;
pub(crate) mod log_identity;
pub(crate) mod produce;
mod record_batches;
mod sasl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use futures::future::{join_all, select_ok};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use kalam_model::connector::KafkaTopicId;
use tokio_rustls::TlsConnector;

use self::connection::{BrokerAddress, Connection};
pub(crate) use self::record_batches::{CommittedRecords, FetchedRecord, NewRecord};
use self::sasl::Sasl;
use crate::error::Error;
use crate::options::Options;
use crate::tls;

const BOOTSTRAP_BROKERS_MAX: usize = 16;

/// The validated options that name a Kafka topic and grant access to it.
pub(crate) struct KafkaTopic {
    bootstrap: Vec<BrokerAddress>,
    name: TopicName,
    tls: Option<TlsConnector>,
    sasl: Option<Sasl>,
}

/// The connections to the leaders of a topic's available partitions.
pub(crate) struct ConnectedTopic {
    /// `None` before Kafka 2.8.
    pub id: Option<KafkaTopicId>,
    /// The number of partitions, including unavailable ones.
    pub partitions: u32,
    pub leaders: Vec<PartitionLeader>,
    /// The reason why a partition is missing from `leaders`, if one is.
    pub outage: Option<Error>,
}

/// A connection to a broker, and the partitions of the topic that it leads.
pub(crate) struct PartitionLeader {
    connection: Connection,
    topic: TopicName,
    /// The topic's id, and the time at which a broker reported it.
    last_topic_id: (Option<KafkaTopicId>, Instant),
    pub partitions: Vec<u32>,
}

impl KafkaTopic {
    pub fn new(options: &mut Options) -> Result<Self, Error> {
        let bootstrap: Option<Vec<_>> = options
            .required("BROKERS")?
            .split(',')
            .map(BrokerAddress::parse)
            .collect();
        let bootstrap = bootstrap.filter(|brokers| brokers.len() <= BOOTSTRAP_BROKERS_MAX).ok_or_else(|| Error::option("BROKERS", format!("must be up to {BOOTSTRAP_BROKERS_MAX} addresses such as 'one:9092,two:9092'")))?;
        let name = options.required("TOPIC")?;
        if name.len() > 249
            || !name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        {
            return Err(Error::option(
                "TOPIC",
                "must have at most 249 letters, digits and . _ -",
            ));
        }
        let tls = options
            .flag("TLS")?
            .then(|| tls::client_config(options))
            .transpose()?;
        let sasl = Sasl::new(options)?;
        if tls.is_none() && sasl.as_ref().is_some_and(Sasl::reveals_password) {
            return Err(Error::option(
                "SASL",
                "= 'plain' sends the password, and so needs TLS = true",
            ));
        }
        Ok(Self {
            bootstrap,
            name: TopicName(name.into()),
            tls: tls.map(|config| Arc::new(config).into()),
            sasl,
        })
    }

    pub fn brokers(&self) -> String {
        Vec::from_iter(self.bootstrap.iter().map(ToString::to_string)).join(",")
    }

    /// Connects to the leaders of the partitions. Fails if no partition is available.
    pub async fn connect(&self) -> Result<ConnectedTopic, Error> {
        let attempts = Vec::from_iter(
            self.bootstrap
                .iter()
                .map(|address| Box::pin(self.bootstrap_from(address))),
        );
        let (metadata, _) = select_ok(attempts).await?;
        let mut topic = ConnectedTopic {
            id: topic_id(&metadata),
            partitions: 0,
            leaders: Vec::new(),
            outage: None,
        };
        let (mut led, last_topic_id) = (
            BTreeMap::<BrokerAddress, Vec<u32>>::new(),
            (topic.id, Instant::now()),
        );
        for listed in &metadata.topics {
            check(&self.name, listed.error_code)?;
            for partition in &listed.partitions {
                let leader = metadata
                    .brokers
                    .iter()
                    .find(|broker| broker.node_id == partition.leader_id);
                let address = leader.and_then(|broker| {
                    Some(BrokerAddress {
                        host: broker.host.to_string(),
                        port: broker.port.try_into().ok()?,
                    })
                });
                let index = partition.partition_index.cast_unsigned();
                topic.partitions += 1;
                match address {
                    Some(address) => led.entry(address).or_default().push(index),
                    None => {
                        topic.outage = Some(topic_error(
                            &self.name,
                            format!("partition {index} has no leader"),
                        ))
                    }
                }
            }
        }
        let opening = Vec::from_iter(led.keys().map(|address| self.open(address)));
        let connections = join_all(opening).await;
        for (opened, partitions) in connections.into_iter().zip(led.into_values()) {
            match opened {
                Ok(connection) => topic.leaders.push(PartitionLeader {
                    connection,
                    topic: self.name.clone(),
                    last_topic_id,
                    partitions,
                }),
                Err(error) => topic.outage = Some(error),
            }
        }
        if topic.leaders.is_empty() {
            return Err(topic
                .outage
                .unwrap_or_else(|| topic_error(&self.name, "it has no partitions")));
        }
        Ok(topic)
    }

    async fn bootstrap_from(&self, address: &BrokerAddress) -> Result<MetadataResponse, Error> {
        metadata(&mut self.open(address).await?, &self.name).await
    }

    async fn open(&self, address: &BrokerAddress) -> Result<Connection, Error> {
        let mut connection = Connection::open(address, self.tls.as_ref()).await?;
        if let Some(sasl) = &self.sasl {
            sasl.authenticate(&mut connection).await?;
        }
        Ok(connection)
    }
}

impl PartitionLeader {
    /// Leaves a partition that has failed out of later requests.
    pub fn exclude(&mut self, partition: u32) {
        self.partitions.retain(|index| *index != partition);
    }
}

async fn metadata(
    connection: &mut Connection,
    name: &TopicName,
) -> Result<MetadataResponse, Error> {
    // Version 10 has the topic's id.
    let version = connection.version::<MetadataRequest>(1..=10)?;
    let topic = MetadataRequestTopic::default().with_name(Some(name.clone()));
    // A misspelled name must not create a topic. Older versions cannot express that.
    let request = MetadataRequest::default()
        .with_topics(Some(vec![topic]))
        .with_allow_auto_topic_creation(version < 4);
    connection.call(&request, version).await
}

fn topic_id(metadata: &MetadataResponse) -> Option<KafkaTopicId> {
    let id = metadata.topics.first()?.topic_id;
    let (high, low) = id.as_u64_pair();
    (!id.is_nil()).then_some(KafkaTopicId(high, low))
}

/// Fails if the response for a partition has an error code.
fn check_partition(topic: &TopicName, partition: u32, code: i16) -> Result<(), Error> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| {
        Err(topic_error(
            topic,
            format!("{error} in partition {partition}"),
        ))
    })
}

/// Fails if a response has an error code.
fn check(topic: &TopicName, code: i16) -> Result<(), Error> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(topic_error(topic, error)))
}

fn topic_error(topic: &TopicName, problem: impl ToString) -> Error {
    Error::KafkaTopic {
        topic: topic.to_string(),
        problem: problem.to_string(),
    }
}
