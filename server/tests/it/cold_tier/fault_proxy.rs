//! A loopback TCP proxy that injects typical object storage faults.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// The fault that the proxy injects.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    None,
    /// The next requests, this many of them, get a 500 response.
    Errors(u32),
    /// Requests reach the bucket, but the responses are dropped.
    Silence,
    Slow,
    /// The connection of the next request that contains this text is reset after the delay.
    Reset(&'static str, Duration),
}

#[derive(Clone)]
pub struct Proxy {
    pub address: SocketAddr,
    fault: Arc<Mutex<Fault>>,
}

impl Proxy {
    pub async fn start(bucket: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self {
            address: listener.local_addr().unwrap(),
            fault: Arc::new(Mutex::new(Fault::None)),
        };
        let task_proxy = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(task_proxy.clone().relay(client, bucket));
            }
        });
        proxy
    }

    pub fn set(&self, fault: Fault) {
        *self.fault.lock() = fault;
    }

    fn takes_error(&self) -> bool {
        let Fault::Errors(left @ 1..) = &mut *self.fault.lock() else {
            return false;
        };
        *left -= 1;
        true
    }

    pub fn is_pending(&self) -> bool {
        !matches!(*self.fault.lock(), Fault::None)
    }

    fn takes_reset(&self, request: &[u8]) -> Option<Duration> {
        let mut fault = self.fault.lock();
        let Fault::Reset(text, delay) = *fault else {
            return None;
        };
        String::from_utf8_lossy(request).contains(text).then(|| {
            *fault = Fault::None;
            delay
        })
    }

    async fn relay(self, mut client: TcpStream, bucket: SocketAddr) -> io::Result<()> {
        let mut bucket = TcpStream::connect(bucket).await?;
        let (mut request, mut response) = (vec![0; 1 << 16], vec![0; 1 << 16]);
        loop {
            tokio::select! {
                read = client.read(&mut request) => match read? {
                    0 => return Ok(()),
                    _ if self.takes_error() => return send_500(client).await,
                    bytes => match self.takes_reset(&request[..bytes]) {
                        Some(delay) => return reset(client, delay).await,
                        None => bucket.write_all(&request[..bytes]).await?,
                    },
                },
                read = bucket.read(&mut response) => match read? {
                    0 => return Ok(()),
                    bytes => self.forward_response(&response[..bytes], &mut client).await?,
                },
            }
        }
    }

    async fn forward_response(&self, response: &[u8], client: &mut TcpStream) -> io::Result<()> {
        let fault = *self.fault.lock();
        match fault {
            Fault::Silence => return Ok(()),
            Fault::Slow => tokio::time::sleep(Duration::from_millis(100)).await,
            Fault::None | Fault::Errors(_) | Fault::Reset(..) => {}
        }
        client.write_all(response).await
    }
}

async fn reset(client: TcpStream, delay: Duration) -> io::Result<()> {
    tokio::time::sleep(delay).await;
    client.set_zero_linger()
}

async fn send_500(mut client: TcpStream) -> io::Result<()> {
    client
        .write_all(
            b"HTTP/1.1 500 Internal Server Error\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
        )
        .await?;
    client.read_to_end(&mut Vec::new()).await.map(drop)
}
