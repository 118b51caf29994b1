//! Prints the rows of a query each time they change:
//!
//! `cargo run --example watch -- http://127.0.0.1:8080 root PASSWORD 'SELECT * FROM chat.messages'`
#![expect(clippy::print_stdout, reason = "the example prints its results")]

use std::error::Error;

use futures::StreamExt as _;
use kalam_link::{Auth, Client};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [url, user, password, sql] = arguments.as_slice() else {
        return Err("usage: watch URL USER PASSWORD SELECT".into());
    };
    let client = Client::connect(url, Auth::basic(user, password)).await?;
    let mut live = client.live(sql, &[]).await?;
    while let Some(snapshot) = live.next().await {
        let snapshot = snapshot?;
        println!("{:?}: {} rows", snapshot.status, snapshot.rows.len());
        for row in &snapshot.rows {
            println!("  {}", serde_json::to_string(&**row)?);
        }
    }
    Ok(())
}
