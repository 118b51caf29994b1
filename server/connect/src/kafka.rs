//! A Kafka client for one topic, on the codec of `kafka-protocol` (decision 22).
//!
//! The client never retries. After any error its connector starts again, with new connections and new metadata.

mod connection;
pub(crate) mod consume;
pub(crate) mod produce;
mod record_batches;
mod sasl;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{select_ok, try_join_all};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use tokio_rustls::TlsConnector;

use self::connection::{BrokerAddress, Connection};
pub(crate) use self::record_batches::{FetchedRecord, NewRecord};
use self::sasl::Sasl;
use crate::error::Error;
use crate::options::Options;
use crate::tls;

/// The age at which a connector reconnects, to learn of new partitions. Brokers close idle connections after twice this time.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);

const BOOTSTRAP_BROKERS_MAX: usize = 16;

/// The validated options that name a Kafka topic and grant access to it.
pub(crate) struct KafkaTopic {
    bootstrap: Vec<BrokerAddress>,
    name: TopicName,
    tls: Option<TlsConnector>,
    sasl: Option<Sasl>,
}

/// A connection to a broker, and the partitions of the topic that it leads.
pub(crate) struct PartitionLeader {
    connection: Connection,
    topic: TopicName,
    connected_at: Instant,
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

    /// Connects to the leader of every partition. There is at least one.
    pub async fn connect(&self) -> Result<Vec<PartitionLeader>, Error> {
        let attempts = Vec::from_iter(
            self.bootstrap
                .iter()
                .map(|address| Box::pin(self.metadata(address))),
        );
        let (metadata, _) = select_ok(attempts).await?;
        let mut led = BTreeMap::<BrokerAddress, Vec<u32>>::new();
        for topic in &metadata.topics {
            check(&self.name, topic.error_code)?;
            for partition in &topic.partitions {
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
                led.entry(address.ok_or_else(|| {
                    topic_error(&self.name, format!("partition {index} has no leader"))
                })?)
                .or_default()
                .push(index);
            }
        }
        if led.is_empty() {
            return Err(topic_error(&self.name, "it has no partitions"));
        }
        try_join_all(led.into_iter().map(|(address, partitions)| async move {
            Ok(PartitionLeader {
                connection: self.open(&address).await?,
                topic: self.name.clone(),
                connected_at: Instant::now(),
                partitions,
            })
        }))
        .await
    }

    async fn metadata(&self, address: &BrokerAddress) -> Result<MetadataResponse, Error> {
        let mut connection = self.open(address).await?;
        let version = connection.version::<MetadataRequest>(1..=8)?;
        let topic = MetadataRequestTopic::default().with_name(Some(self.name.clone()));
        // A misspelled name must not create a topic. Older versions cannot express that.
        let request = MetadataRequest::default()
            .with_topics(Some(vec![topic]))
            .with_allow_auto_topic_creation(version < 4);
        connection.call(&request, version).await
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
    pub fn is_outdated(&self) -> bool {
        self.connected_at.elapsed() >= METADATA_AGE_MAX
    }
}

pub(crate) fn partition_count(leaders: &[PartitionLeader]) -> u32 {
    leaders
        .iter()
        .map(|leader| leader.partitions.len() as u32)
        .sum()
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
