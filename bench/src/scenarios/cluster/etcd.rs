//! An etcd cluster with its default settings, and a client for its native protocol, gRPC.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use bytes::{BufMut as _, Bytes};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::net::{TcpSocket, TcpStream};

use super::{Cluster, NODES, wait_for};
use crate::Failure;
use crate::http_client::Client;
use crate::load_generator::LoadClient;
use crate::run_plan::RunPlan;
use crate::server_process::{Process, reserve_port};
use crate::table_setup::message;

/// Three running etcd processes.
pub(super) struct Etcd {
    processes: Vec<Process>,
    binary: PathBuf,
    directory: TempDir,
    /// The client port and the peer port of each node, with their reservations.
    ports: Vec<[(u16, TcpSocket); 2]>,
}

impl Etcd {
    pub async fn start(plan: &RunPlan, binary: &Path) -> Result<Self, Failure> {
        let mut etcd = Self {
            processes: Vec::new(),
            binary: binary.to_owned(),
            directory: plan.data_directory()?,
            ports: Vec::new(),
        };
        for _ in 0..NODES {
            etcd.ports.push([reserve_port()?, reserve_port()?]);
        }
        etcd.processes = (0..NODES)
            .map(|node| etcd.spawn(node))
            .collect::<Result<_, _>>()?;
        for node in 0..NODES {
            etcd.wait_until_healthy(node).await?;
        }
        Ok(etcd)
    }

    fn spawn(&self, node: usize) -> Result<Process, Failure> {
        let urls = |node: usize| {
            self.ports[node]
                .each_ref()
                .map(|(port, _)| format!("http://127.0.0.1:{port}"))
        };
        let members = Vec::from_iter((0..NODES).map(|node| format!("{node}={}", urls(node)[1])));
        let [client_url, peer_url] = urls(node);
        let mut command = Command::new(&self.binary);
        command
            .args([
                "--name",
                &node.to_string(),
                "--initial-cluster",
                &members.join(","),
            ])
            .args([
                "--listen-client-urls",
                &client_url,
                "--advertise-client-urls",
                &client_url,
            ])
            .args([
                "--listen-peer-urls",
                &peer_url,
                "--initial-advertise-peer-urls",
                &peer_url,
            ])
            .arg("--data-dir")
            .arg(self.directory.path().join(node.to_string()))
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Process::start(&mut command)
            .map_err(|error| format!("{}: {error}", self.binary.display()).into())
    }

    fn client_port(&self, node: usize) -> u16 {
        self.ports[node][0].0
    }

    async fn wait_until_healthy(&self, node: usize) -> Result<(), Failure> {
        wait_for("etcd to start", async || {
            Client::connect(self.client_port(node)).await.ok().map(drop)
        })
        .await
    }
}

impl Cluster for Etcd {
    type Writer = EtcdWriter;

    fn process(&self, node: usize) -> &Process {
        &self.processes[node]
    }

    async fn leader(&self) -> Result<usize, Failure> {
        let mut nodes = (0..NODES).cycle();
        wait_for("an etcd leader", async || {
            let node = nodes.next()?;
            let mut client = Client::connect(self.client_port(node)).await.ok()?;
            let (_, metrics) = client.send("GET", "/metrics", Bytes::new()).await.ok()?;
            String::from_utf8_lossy(&metrics)
                .contains("\netcd_server_is_leader 1")
                .then_some(node)
        })
        .await
    }

    async fn writer(&self, node: usize) -> Result<EtcdWriter, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", self.client_port(node))).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(EtcdWriter(sender))
    }

    async fn updater(&self, node: usize) -> Result<EtcdWriter, Failure> {
        self.writer(node).await
    }

    async fn restart(&mut self, node: usize) -> Result<(), Failure> {
        self.processes[node].kill();
        self.processes[node] = self.spawn(node)?;
        self.wait_until_healthy(node).await
    }
}

/// A connection that puts one key per operation. The value is the row that KalamDB inserts, as JSON.
pub(super) struct EtcdWriter(SendRequest<Full<Bytes>>);

impl LoadClient for EtcdWriter {
    async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        let request = Request::post("http://localhost/etcdserverpb.KV/Put")
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(Full::new(put_request(
                &n.to_be_bytes(),
                &serde_json::to_vec(&message(n))?,
            )?))?;
        let (head, body) = self.0.send_request(request).await?.into_parts();
        let body = body.collect().await?;
        // A response that is only an error has its status in the headers.
        let fields = body.trailers().unwrap_or(&head.headers);
        match fields.get("grpc-status") {
            Some(status) if status == "0" => Ok(()),
            _ => Err(format!("etcd rejected a put: {fields:?}").into()),
        }
    }
}

/// Encodes a `PutRequest` as a gRPC message: a compression flag, a length, and the protobuf fields 1 and 2.
fn put_request(key: &[u8], value: &[u8]) -> Result<Bytes, Failure> {
    const LENGTH_DELIMITED: u8 = 2;
    let mut fields = Vec::new();
    for (number, bytes) in [(1, key), (2, value)] {
        fields.put_u8(number << 3 | LENGTH_DELIMITED);
        let mut length = bytes.len();
        while length >= 0x80 {
            fields.put_u8(length as u8 | 0x80);
            length >>= 7;
        }
        fields.put_u8(length as u8);
        fields.put_slice(bytes);
    }
    Ok([
        &[0][..],
        &u32::try_from(fields.len())?.to_be_bytes(),
        &fields,
    ]
    .concat()
    .into())
}
