//! An in-memory Kafka broker with what librdkafka's mock lacks: topic ids, leader epochs, a size limit and partition outages.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::{
    ApiVersionsRequest, ApiVersionsResponse, BrokerId, FetchRequest, FetchResponse,
    ListOffsetsRequest, ListOffsetsResponse, MetadataRequest, MetadataResponse,
    OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, ProduceRequest, ProduceResponse,
    RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _, Request};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};

use super::kafka_security::{read_frame, write_frame};

/// The topic's `max.message.bytes`.
const BATCH_BYTES_MAX: usize = 100_000;

/// The way in which partition 0 is unavailable.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outage {
    NoLeader,
    BrokerDown,
    StorageError,
}

/// The broker's only topic.
#[derive(Default)]
pub struct Topic {
    pub id: u8,
    pub leader_epoch: i32,
    pub logs: [Vec<Record>; 2],
    pub outage: Option<Outage>,
}

#[derive(Clone)]
pub struct FaultyBroker {
    pub port: u16,
    /// The port of a second broker, which closes every connection.
    down_port: u16,
    pub topic: Arc<Mutex<Topic>>,
}

impl FaultyBroker {
    pub async fn start() -> Self {
        let up = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let down = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let broker = Self {
            port: up.local_addr().unwrap().port(),
            down_port: down.local_addr().unwrap().port(),
            topic: Arc::new(Mutex::new(Topic {
                id: 1,
                ..Topic::default()
            })),
        };
        let own = broker.clone();
        tokio::spawn(async move { while down.accept().await.is_ok() {} });
        tokio::spawn(async move {
            while let Ok((client, _)) = up.accept().await {
                tokio::spawn(own.clone().serve(client));
            }
        });
        broker
    }

    async fn serve(self, mut client: TcpStream) -> io::Result<()> {
        loop {
            let frame = Bytes::from(read_frame(&mut client).await?);
            let key = (&frame[..]).get_i16();
            let response = match key {
                ApiVersionsRequest::KEY => respond(frame, |_: ApiVersionsRequest| versions()),
                MetadataRequest::KEY => respond(frame, |_: MetadataRequest| self.metadata()),
                ProduceRequest::KEY => respond(frame, |request: ProduceRequest| {
                    self.topic.lock().produce(&request)
                }),
                ListOffsetsRequest::KEY => respond(frame, |request: ListOffsetsRequest| {
                    self.topic.lock().list_offsets(&request)
                }),
                FetchRequest::KEY => {
                    // Simulates the broker's long poll, so that an idle source does not spin.
                    tokio::time::sleep(Duration::from_millis(20)).await;
                    respond(frame, |request: FetchRequest| {
                        self.topic.lock().fetch(&request)
                    })
                }
                _ => respond(frame, |request: OffsetForLeaderEpochRequest| {
                    self.topic.lock().end_of_epoch(&request)
                }),
            };
            write_frame(&mut client, &response).await?;
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let state = self.topic.lock();
        let leader = match state.outage {
            Some(Outage::NoLeader) => -1,
            Some(Outage::BrokerDown) => 1,
            Some(Outage::StorageError) | None => 0,
        };
        let partitions = [(0, leader), (1, 0)].map(|(index, leader)| {
            MetadataResponsePartition::default()
                .with_partition_index(index)
                .with_leader_id(BrokerId(leader))
        });
        let brokers = [(0, self.port), (1, self.down_port)].map(|(id, port)| {
            MetadataResponseBroker::default()
                .with_node_id(BrokerId(id))
                .with_host("127.0.0.1".into())
                .with_port(port.into())
        });
        let topic = MetadataResponseTopic::default()
            .with_topic_id(format!("{:032x}", state.id).parse().unwrap())
            .with_partitions(partitions.into());
        MetadataResponse::default()
            .with_brokers(brokers.into())
            .with_topics(vec![topic])
    }
}

impl Topic {
    fn error_code(&self, partition: i32) -> i16 {
        match self.outage.filter(|_| partition == 0) {
            Some(Outage::StorageError) => ResponseError::KafkaStorageError.code(),
            Some(_) => ResponseError::NotLeaderOrFollower.code(),
            None => 0,
        }
    }

    fn produce(&mut self, request: &ProduceRequest) -> ProduceResponse {
        let mut topic = TopicProduceResponse::default();
        for data in &request.topic_data[0].partition_data {
            let (mut batch, mut code) =
                (data.records.clone().unwrap(), self.error_code(data.index));
            if batch.len() > BATCH_BYTES_MAX {
                code = ResponseError::MessageTooLarge.code();
            } else if code == 0 {
                let log = &mut self.logs[data.index as usize];
                for record in RecordBatchDecoder::decode(&mut batch).unwrap().records {
                    log.push(Record {
                        offset: log.len() as i64,
                        partition_leader_epoch: self.leader_epoch,
                        ..record
                    });
                }
            }
            topic.partition_responses.push(
                PartitionProduceResponse::default()
                    .with_index(data.index)
                    .with_error_code(code),
            );
        }
        ProduceResponse::default().with_responses(vec![topic])
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let partitions = request.topics[0].partitions.iter().map(|one| {
            let end = self.logs[one.partition_index as usize].len() as i64;
            ListOffsetsPartitionResponse::default()
                .with_partition_index(one.partition_index)
                .with_offset(if one.timestamp == -1 { end } else { 0 })
        });
        ListOffsetsResponse::default().with_topics(vec![
            ListOffsetsTopicResponse::default().with_partitions(partitions.collect()),
        ])
    }

    fn fetch(&self, request: &FetchRequest) -> FetchResponse {
        let partitions = request.topics[0].partitions.iter().map(|one| {
            let (log, mut batches) = (&self.logs[one.partition as usize], Vec::<u8>::new());
            let options = RecordEncodeOptions {
                version: 2,
                compression: Compression::None,
            };
            RecordBatchEncoder::encode(&mut batches, &log[one.fetch_offset as usize..], &options)
                .unwrap();
            PartitionData::default()
                .with_partition_index(one.partition)
                .with_error_code(self.error_code(one.partition))
                .with_high_watermark(log.len() as i64)
                .with_records(Some(batches.into()))
        });
        FetchResponse::default().with_responses(vec![
            FetchableTopicResponse::default().with_partitions(partitions.collect()),
        ])
    }

    fn end_of_epoch(&self, request: &OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
        let one = &request.topics[0].partitions[0];
        let end = self.logs[one.partition as usize]
            .partition_point(|record| record.partition_leader_epoch <= one.leader_epoch);
        let end = EpochEndOffset::default()
            .with_partition(one.partition)
            .with_error_code(self.error_code(one.partition))
            .with_end_offset(end as i64);
        OffsetForLeaderEpochResponse::default().with_topics(vec![
            OffsetForLeaderTopicResult::default().with_partitions(vec![end]),
        ])
    }
}

fn versions() -> ApiVersionsResponse {
    let newest = [
        (ProduceRequest::KEY, 9),
        (FetchRequest::KEY, 12),
        (ListOffsetsRequest::KEY, 6),
        (MetadataRequest::KEY, 11),
        (OffsetForLeaderEpochRequest::KEY, 4),
    ];
    let apis = newest.map(|(key, version)| {
        ApiVersion::default()
            .with_api_key(key)
            .with_max_version(version)
    });
    ApiVersionsResponse::default().with_api_keys(apis.into())
}

fn respond<R: Request>(mut frame: Bytes, handle: impl FnOnce(R) -> R::Response) -> Vec<u8> {
    let (version, mut response) = ((&frame[2..]).get_i16(), Vec::<u8>::new());
    let header = RequestHeader::decode(&mut frame, R::header_version(version)).unwrap();
    ResponseHeader::default()
        .with_correlation_id(header.correlation_id)
        .encode(&mut response, R::Response::header_version(version))
        .unwrap();
    handle(R::decode(&mut frame, version).unwrap())
        .encode(&mut response, version)
        .unwrap();
    response
}
