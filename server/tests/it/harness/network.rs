//! A network with delay and broken links, made of one TCP proxy in front of each node.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures::future::join_all;
use kalam_testkit::unused_address;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::{ClusterProcess, TestCluster};

/// The state of all proxies.
#[derive(Default)]
pub struct Network {
    one_way_delay: Duration,
    cut: watch::Sender<Vec<[usize; 2]>>,
    pub connections: AtomicUsize,
    pids: Mutex<Vec<libc::pid_t>>,
}

impl Network {
    pub async fn start_cluster(
        size: usize,
        round_trip: Duration,
        groups: &str,
    ) -> (TestCluster, Arc<Self>) {
        let network = Arc::new(Self {
            one_way_delay: round_trip / 2,
            ..Self::default()
        });
        let settings = [("KALAMDB_CLUSTER_INITIAL_GROUPS", groups)];
        let mut nodes = network.add_nodes(size, &settings).await;
        join_all(nodes.iter_mut().map(ClusterProcess::start)).await;
        (TestCluster { nodes }, network)
    }

    /// Prepares the nodes of a cluster without starting them.
    pub async fn add_nodes(
        self: &Arc<Self>,
        size: usize,
        settings: &[(&str, &str)],
    ) -> Vec<ClusterProcess> {
        let (peers, mut nodes) = (
            Vec::from_iter((0..size).map(|_| unused_address())),
            Vec::new(),
        );
        for (index, address) in peers.iter().enumerate() {
            let (listener, target) = (TcpListener::bind(address).await.unwrap(), unused_address());
            let settings = [settings, &[("KALAMDB_CLUSTER_LISTEN", &target)]].concat();
            nodes.push(ClusterProcess::new(address, &peers, &settings));
            let network = Arc::clone(self);
            tokio::spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&network).carry(client, index, target.clone()));
                }
            });
        }
        nodes
    }

    /// Makes these links, and no others, deliver nothing. Each has the indexes of two running nodes.
    pub fn cut(&self, nodes: &[ClusterProcess], links: Vec<[usize; 2]>) {
        *self.pids.lock().unwrap() = nodes.iter().map(ClusterProcess::pid).collect();
        self.cut.send_replace(links);
    }

    async fn carry(
        self: Arc<Self>,
        mut client: TcpStream,
        to: usize,
        target: String,
    ) -> std::io::Result<()> {
        self.connections.fetch_add(1, Ordering::Relaxed);
        sleep(self.one_way_delay * 2).await;
        let (mut server, source, from) = (
            TcpStream::connect(target).await?,
            client.peer_addr()?,
            OnceLock::new(),
        );
        client.set_nodelay(true).and(server.set_nodelay(true))?;
        let is_cut = |cut: [usize; 2]| {
            cut.contains(&to)
                && from
                    .get_or_init(|| self.owner_of(source))
                    .is_some_and(|from| cut.contains(&from))
        };
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::select! {
            () = self.forward(from_client, to_server, &is_cut) => Ok(()),
            () = self.forward(from_server, to_client, &is_cut) => Ok(()),
        }
    }

    async fn forward(
        &self,
        mut reader: ReadHalf<'_>,
        mut writer: WriteHalf<'_>,
        is_cut: &impl Fn([usize; 2]) -> bool,
    ) {
        let ((sender, mut in_flight), mut cut) = (mpsc::unbounded_channel(), self.cut.subscribe());
        let reading = async move {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(length @ 1..) = reader.read(&mut buffer).await {
                let _ = sender.send((
                    Instant::now() + self.one_way_delay,
                    buffer[..length].to_vec(),
                ));
            }
        };
        let writing = async {
            while let Some((arrival, bytes)) = in_flight.recv().await {
                if arrival > Instant::now() {
                    sleep_until(arrival).await;
                }
                let is_open = |links: &Vec<_>| !links.iter().copied().any(is_cut);
                cut.wait_for(is_open).await.unwrap();
                let _ = writer.write_all(&bytes).await;
            }
        };
        tokio::join!(reading, writing);
    }

    /// Returns the index of the node that has opened a connection from this address.
    fn owner_of(&self, source: SocketAddr) -> Option<usize> {
        let (sockets, port) = (
            std::fs::read_to_string("/proc/net/tcp").unwrap(),
            format!(":{:04X}", source.port()),
        );
        let rows = sockets
            .lines()
            .map(|line| Vec::from_iter(line.split_whitespace()));
        let links = Vec::from_iter(
            rows.filter(|row| row[1].ends_with(&port))
                .map(|row| format!("socket:[{}]", row[9])),
        );
        self.pids.lock().unwrap().iter().position(|pid| {
            let mut files = std::fs::read_dir(format!("/proc/{pid}/fd"))
                .into_iter()
                .flatten()
                .flatten();
            files.any(|file| {
                std::fs::read_link(file.path())
                    .is_ok_and(|link| links.iter().any(|known| link.as_os_str() == known.as_str()))
            })
        })
    }
}
