//! Runs the workload on nodes that each have a network namespace, so that the links between them can fail.
//!
//! The clients and the bridge are in a fourth namespace, so the test changes nothing in the machine's own network.

use std::fs::File;
use std::io::{ErrorKind, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::PathBuf;
use std::process::Command;

use futures::future::join_all;
use serde_json::json;

use super::workload::Workload;
use super::{pause_leader, print_outages};
use crate::harness::{ClusterProcess, TestCluster, client, eventually};

const NODES: usize = 3;

/// The index of the clients' namespace.
const HUB: usize = NODES;

const ROUNDS: usize = 3;

/// The nftables rules of each partition, as pairs of a hook and the address to match. Clients still reach the node.
const PARTITIONS: [(&str, &[(&str, &str)]); 3] = [
    ("partition", &[("input", "saddr"), ("output", "daddr")]),
    ("one-way partition (cannot receive)", &[("input", "saddr")]),
    ("one-way partition (cannot send)", &[("output", "daddr")]),
];

/// Runs a command whose arguments contain no spaces.
fn run(command: &str) {
    let mut words = command.split(' ');
    let status = Command::new(words.next().unwrap()).args(words).status();
    assert!(
        status.as_ref().is_ok_and(|status| status.success()),
        "{command}: {status:?}"
    );
}

fn namespace(index: usize) -> String {
    format!("kalam-test-{}-{index}", std::process::id())
}

fn ip_address(index: usize) -> String {
    format!("10.77.0.{}", index + 1)
}

/// Moves this thread into a namespace. The threads, processes and sockets that it creates are then in it too.
fn enter(index: usize) {
    let file = File::open(format!("/run/netns/{}", namespace(index))).unwrap();
    // SAFETY: the descriptor is open, and the call changes only this thread's network namespace.
    assert_eq!(
        unsafe { libc::setns(file.as_raw_fd(), libc::CLONE_NEWNET) },
        0
    );
}

/// The namespaces, which are deleted together with their links and rules when this is dropped.
struct Network;

impl Network {
    fn create() -> Self {
        let (network, hub) = (Self, namespace(HUB));
        run(&format!("ip netns add {hub}"));
        run(&format!("ip -n {hub} link add switch type bridge"));
        run(&format!(
            "ip -n {hub} address add {}/24 dev switch",
            ip_address(HUB)
        ));
        run(&format!("ip -n {hub} link set switch up"));
        for index in 0..NODES {
            let node = namespace(index);
            run(&format!("ip netns add {node}"));
            run(&format!(
                "ip -n {hub} link add port{index} type veth peer name eth0 netns {node}"
            ));
            run(&format!(
                "ip -n {hub} link set port{index} master switch up"
            ));
            run(&format!(
                "ip -n {node} address add {}/24 dev eth0",
                ip_address(index)
            ));
            run(&format!("ip -n {node} link set eth0 up"));
            run(&format!("ip -n {node} link set lo up"));
        }
        network
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        for index in 0..=HUB {
            let _ = Command::new("ip")
                .args(["netns", "delete", &namespace(index)])
                .status();
        }
    }
}

/// A small file system in memory, which is unmounted when this is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    fn mount(path: PathBuf) -> Self {
        std::fs::create_dir(&path).unwrap();
        run(&format!(
            "mount -t tmpfs -o size=256m,mode=700 tmpfs {}",
            path.display()
        ));
        Self(path)
    }

    /// Writes a file that takes all free space, and returns its path.
    fn fill(&self) -> PathBuf {
        let (path, block) = (self.0.join("filler"), vec![1; 1 << 16]);
        let mut file = File::create(&path).unwrap();
        let error = std::iter::repeat_with(|| file.write_all(&block)).find_map(Result::err);
        assert_eq!(error.unwrap().kind(), ErrorKind::StorageFull);
        path
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}

fn spawn(cluster: &mut TestCluster, index: usize) {
    enter(index);
    cluster[index].spawn(&[]);
    enter(HUB);
}

#[test]
#[ignore = "takes minutes, and needs root, iproute2 and nftables"]
fn a_workload_survives_partitions_and_a_full_disk() {
    let _network = Network::create();
    // The test needs a thread of its own, because the thread stays in a namespace.
    let test = std::thread::spawn(|| {
        enter(HUB);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime.unwrap().block_on(inject_faults());
    });
    test.join().unwrap();
}

async fn inject_faults() {
    let peers = Vec::from_iter((0..NODES).map(|index| format!("{}:9188", ip_address(index))));
    let mut cluster = TestCluster { nodes: Vec::new() };
    for (index, address) in peers.iter().enumerate() {
        cluster
            .nodes
            .push(ClusterProcess::new(address, &peers, &[]));
        cluster[index].http_address = format!("{}:8080", ip_address(index));
    }
    let disk = SmallDisk::mount(cluster[0].data());
    (0..NODES).for_each(|index| spawn(&mut cluster, index));
    join_all(
        cluster
            .nodes
            .iter_mut()
            .map(ClusterProcess::wait_until_ready),
    )
    .await;
    let mut workload = Workload::start(&cluster).await;
    crash_and_pause(&mut cluster, &mut workload).await;
    cut_link(&mut cluster, &mut workload).await;
    for (name, rules) in PARTITIONS {
        let mut outages = Vec::new();
        for _ in 0..ROUNDS {
            let leader = cluster.leader().await;
            let nft = format!("ip netns exec {} nft", namespace(leader));
            let others = format!("{}-{}", ip_address(0), ip_address(NODES - 1));
            let mut script = "add table ip faults".to_owned();
            for (hook, address) in rules {
                script += &format!(
                    " ; add chain ip faults {hook} {{ type filter hook {hook} priority 0 ; }}"
                );
                script += &format!(" ; add rule ip faults {hook} ip {address} {others} drop");
            }
            run(&format!("{nft} {script}"));
            outages.push(workload.wait_for_progress().await);
            run(&format!("{nft} delete table ip faults"));
            recover(&mut cluster[leader], &mut workload).await;
        }
        print_outages(name, outages);
    }
    fill_disk(&mut cluster, &mut workload, &disk).await;
    workload.finish().await;
}

/// Waits until a node serves linearizable reads again, so that the next fault finds a complete cluster.
async fn recover(node: &mut ClusterProcess, workload: &mut Workload) {
    node.wait_until_ready().await;
    eventually("a node to catch up", async || {
        let response = node.session().try_sql("SELECT 1", json!(null)).await?;
        (response["status"] == "success").then_some(())
    })
    .await;
    workload.wait_for_progress().await;
}

async fn crash_and_pause(cluster: &mut TestCluster, workload: &mut Workload) {
    let (mut crashes, mut pauses) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        pauses.push(pause_leader(cluster, workload).await);
        let leader = cluster.leader().await;
        cluster[leader].kill();
        crashes.push(workload.wait_for_progress().await);
        spawn(cluster, leader);
        recover(&mut cluster[leader], workload).await;
    }
    print_outages("SIGSTOP", pauses);
    print_outages("kill -9", crashes);
}

async fn cut_link(cluster: &mut TestCluster, workload: &mut Workload) {
    let mut outages = Vec::new();
    for _ in 0..ROUNDS {
        let leader = cluster.leader().await;
        let set_link = format!("ip -n {} link set port{leader}", namespace(HUB));
        run(&format!("{set_link} down"));
        outages.push(workload.wait_for_progress().await);
        run(&format!("{set_link} up"));
        recover(&mut cluster[leader], workload).await;
    }
    print_outages("cut link", outages);
}

/// Fills the disk of the first node. All nodes must reject new rows, and must resume once it has space again.
async fn fill_disk(cluster: &mut TestCluster, workload: &mut Workload, disk: &SmallDisk) {
    let filler = disk.fill();
    for node in &cluster.nodes {
        eventually("a node to report the full disk", async || {
            let ready = client().get(format!("{}/readyz", node.url())).send().await;
            let body: serde_json::Value = ready.ok()?.json().await.ok()?;
            (body["status"] == "disk_full").then_some(())
        })
        .await;
    }
    std::fs::remove_file(filler).unwrap();
    recover(&mut cluster[0], workload).await;
}
