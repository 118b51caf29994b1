//! Baselines that do the I/O of a scenario without database work: a bare HTTP endpoint, bare sockets and a durable
//! append.
//!
//! Reports and the hidden subcommands call a baseline a "floor".

pub mod sockets;

use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use axum::http::header::CONTENT_TYPE;
use axum::routing::{get, post};

use crate::Failure;

/// The subcommand that runs this binary as the bare HTTP endpoint.
pub const SUBCOMMAND: &str = "floor-server";

/// The response to an INSERT, exactly as the real server sends it.
const INSERT_RESPONSE: &str = r#"{"status":"success","results":[{"row_count":1,"message":"Inserted 1 row(s)","as_user":"root","truncated":false}],"took":0.100}"#;

/// Serves the SQL route with a fixed response. It reads the whole request body and does no other work.
pub async fn serve(port: u16) -> Result<(), Failure> {
    let respond = |_body: Bytes| async { ([(CONTENT_TYPE, "application/json")], INSERT_RESPONSE) };
    let router = Router::new()
        .route("/v1/api/sql", post(respond))
        .route("/health", get(|| async { "{}" }));
    let listener = tokio::net::TcpListener::bind(("127.0.0.1", port)).await?;
    axum::serve(
        axum::serve::ListenerExt::tap_io(listener, |stream| {
            let _ = stream.set_nodelay(true);
        }),
        router,
    )
    .await?;
    Ok(())
}

/// Measures 256-byte appends with `fdatasync` for `duration`, and returns the median and the 99th percentile.
pub fn fdatasync(directory: &Path, duration: Duration) -> Result<(Duration, Duration), Failure> {
    let path = directory.join("fdatasync-probe");
    let mut file = std::fs::File::create(&path)?;
    let started = Instant::now();
    let mut times = Vec::new();
    while started.elapsed() < duration {
        let one = Instant::now();
        file.write_all(&[7; 256])?;
        file.sync_data()?;
        times.push(one.elapsed());
    }
    std::fs::remove_file(path)?;
    times.sort_unstable();
    Ok((times[times.len() / 2], times[times.len() * 99 / 100]))
}
