//! The `redis` peer, for publish/subscribe only: one publisher and one subscriber, using RESP 2.

use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::Failure;
use crate::row_marker::{Marker, find, leading_number, now_ns};

const CHANNEL: &str = "kalam-bench";

/// Pause after each round, so that every round starts on an idle server.
const PAUSE: Duration = Duration::from_millis(10);

/// A running Redis server.
pub struct Redis {
    port: u16,
    pub process: u32,
}

impl Redis {
    pub async fn open(port: u16) -> Result<Self, Failure> {
        const PROCESS: &[u8] = b"process_id:";
        let mut connection = Connection::connect(port).await?;
        connection.send(&["INFO", "server"]).await?;
        let response = connection
            .read_until(|response| find(response, b"executable:").is_some())
            .await?;
        let at = find(&response, PROCESS).ok_or("no `process_id` in INFO")?;
        let process = leading_number(&response[at + PROCESS.len()..]).ok_or("malformed INFO")?;
        Ok(Self {
            port,
            process: u32::try_from(process)?,
        })
    }

    /// Records the time from PUBLISH until the message arrives, in µs.
    pub async fn rounds(
        &self,
        duration: Duration,
        last: &mut Histogram<u64>,
    ) -> Result<(), Failure> {
        let mut subscriber = Connection::connect(self.port).await?;
        subscriber.send(&["SUBSCRIBE", CHANNEL]).await?;
        subscriber
            .read_until(|response| response.ends_with(b":1\r\n"))
            .await?;
        let mut publisher = Connection::connect(self.port).await?;
        let started = Instant::now();
        while started.elapsed() < duration {
            let sent_ns = now_ns();
            let marker = Marker { sent_ns, target: 0 };
            let publish = async {
                publisher
                    .send(&["PUBLISH", CHANNEL, &marker.text()])
                    .await?;
                publisher
                    .read_until(|response| response.ends_with(b"\r\n"))
                    .await
            };
            let arrival = async {
                let whole =
                    |message: &[u8]| Marker::find(message).is_some() && message.ends_with(b"\r\n");
                subscriber.read_until(whole).await?;
                Ok::<_, Failure>(now_ns())
            };
            let (_, arrived_ns) = tokio::try_join!(publish, arrival)?;
            last.record((arrived_ns - sent_ns) / 1_000)?;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }
}

/// A minimal RESP 2 connection.
struct Connection {
    stream: TcpStream,
}

impl Connection {
    async fn connect(port: u16) -> Result<Self, Failure> {
        let stream = TcpStream::connect(("127.0.0.1", port)).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream })
    }

    async fn send(&mut self, words: &[&str]) -> Result<(), Failure> {
        let mut command = format!("*{}\r\n", words.len());
        for word in words {
            command.push_str(&format!("${}\r\n{word}\r\n", word.len()));
        }
        Ok(self.stream.write_all(command.as_bytes()).await?)
    }

    /// Reads until the predicate reports a complete response.
    async fn read_until(
        &mut self,
        is_complete: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<u8>, Failure> {
        let mut response = Vec::new();
        while !is_complete(&response) {
            if self.stream.read_buf(&mut response).await? == 0 {
                return Err("the connection was closed".into());
            }
            if response.starts_with(b"-") {
                return Err(String::from_utf8_lossy(&response).trim_end().into());
            }
        }
        Ok(response)
    }
}
