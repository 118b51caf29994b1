//! Opens TLS connections, and carries those of two other nodes that cannot reach each other.

use std::io;
use std::time::Duration;

use kalam_model::member::PROTOCOL;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, copy, split};

use super::connection::Connection;
use super::messages::{Hello, Refusal, Response, UPGRADE_STEP};
use crate::environment::{Environment, sleep, timeout};
use crate::records;

/// The time limit for each hop of a new connection, including its TLS handshake.
const CONNECT_WAIT_MAX: Duration = Duration::from_secs(2);

/// How long a proxy keeps a connection of which one direction has ended.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(10);

/// Connects to `address` through the nodes at `proxies`, and waits until it has accepted `hello`.
pub(super) async fn open<E: Environment>(
    environment: &E,
    proxies: &[String],
    address: &str,
    hello: &Hello,
) -> io::Result<Connection<E::Stream>> {
    let opening = async {
        let mut hops = proxies.iter().map(String::as_str).chain([address]);
        let mut connection =
            Connection::new(environment.connect(hops.next().unwrap_or(address)).await?);
        for next in hops {
            greet::<E>(
                &mut connection,
                &Hello::Proxy {
                    address: next.to_owned(),
                },
            )
            .await?;
        }
        greet::<E>(&mut connection, hello).await?;
        Ok(connection)
    };
    timeout::<E, _>(CONNECT_WAIT_MAX * (1 + proxies.len() as u32), opening)
        .await
        .ok_or(io::ErrorKind::TimedOut)?
}

async fn greet<E: Environment>(
    connection: &mut Connection<E::Stream>,
    hello: &Hello,
) -> io::Result<()> {
    let envelope = Hello::Protocol {
        number: PROTOCOL,
        hello: records::encode(hello).into(),
    };
    connection.send(&envelope).await?;
    match connection.receive::<Response<()>>().await {
        // A node up to protocol 21 cannot decode the envelope.
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Err(io::Error::new(
            error.kind(),
            format!("the node closed the connection; if it runs an older release, {UPGRADE_STEP}"),
        )),
        response => response?.map_err(io::Error::other),
    }
}

/// Connects to the node at `address`, and copies bytes between it and `client` until either of them closes.
pub(crate) async fn serve_as_proxy<E: Environment>(
    environment: &E,
    address: &str,
    mut client: Connection<E::Stream>,
) -> io::Result<()> {
    let connected = timeout::<E, _>(CONNECT_WAIT_MAX, environment.connect(address)).await;
    let connected = connected.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
    client
        .send(&connected.as_ref().map(drop).map_err(Refusal::failed))
        .await?;
    let ((from_client, to_client), (from_server, to_server)) =
        (split(client.into_stream()?), split(connected?));
    tokio::select! {
        biased;
        copied = forward::<E>(from_client, to_server) => copied,
        copied = forward::<E>(from_server, to_client) => copied,
    }
}

async fn forward<E: Environment>(
    mut reader: impl AsyncRead + Unpin,
    mut writer: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    copy(&mut reader, &mut writer).await?;
    writer.shutdown().await?;
    sleep::<E>(HALF_CLOSED_MAX).await;
    Ok(())
}
