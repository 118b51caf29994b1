//! librdkafka's mock cluster, and `kcat` as an independent client. The mock creates each topic with four partitions.

use std::process::Stdio;

use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};

pub struct MockKafka {
    pub brokers: String,
    process: Child,
}

impl MockKafka {
    pub async fn start(brokers: usize) -> Self {
        let mut process = kcat(&format!(
            "-P -t unused -b 127.0.0.1:0 -X test.mock.num.brokers={brokers}"
        ));
        let line = BufReader::new(process.stderr.as_mut().unwrap())
            .lines()
            .next_line()
            .await
            .unwrap()
            .unwrap();
        Self {
            brokers: line.split_once("replaced with ").expect(&line).1.to_owned(),
            process,
        }
    }

    pub async fn stop(mut self) {
        self.process.kill().await.unwrap();
    }

    /// Produces one record per line of the form `key|value`. An empty value is a tombstone.
    pub async fn produce(&self, arguments: &str, lines: &str) {
        self.run(&format!("-P -Z -K | {arguments}"), lines).await;
    }

    /// Returns all records, each with `partition`, `key` and `payload`.
    pub async fn records(&self, topic: &str) -> Vec<Value> {
        let lines = self
            .run(
                &format!("-C -e -J -X check.crcs=true -X fetch.wait.max.ms=10 -t {topic}"),
                "",
            )
            .await;
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    async fn run(&self, arguments: &str, input: &str) -> String {
        let mut process = kcat(&format!("-b {} {arguments}", self.brokers));
        process
            .stdin
            .take()
            .unwrap()
            .write_all(input.as_bytes())
            .await
            .unwrap();
        let output = process.wait_with_output().await.unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }
}

fn kcat(arguments: &str) -> Child {
    Command::new("kcat")
        .args(arguments.split(' '))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("`make setup` installs kcat")
}
