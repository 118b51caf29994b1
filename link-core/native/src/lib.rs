//! The KalamDB client for Rust and tokio.
//!
//! A [`Client`] runs SQL over HTTP or a WebSocket, and multiplexes live queries and topic consumers over that WebSocket.
//! It reconnects, resumes subscriptions and renews tokens automatically.
//!
//! | To | Use |
//! |---|---|
//! | run statements | [`Client::query`], [`Client::request`] |
//! | run statements in a transaction | [`Client::transaction`] |
//! | call a function or procedure | [`Client::call`] |
//! | stream a large result | [`Client::query_stream`] |
//! | keep a query's result up to date | [`Client::live`] |
//! | receive individual changes | [`Client::subscribe`] |
//! | consume a topic | [`Client::consume`] |
//! | stream text into a column | [`Client::stream_into`] |
//! | subscribe on behalf of a user | [`Client::connect_as`] |
//! | upload and download files | [`Client::files`] |
//! | sign up and manage an account | [`Client::accounts`] |
//! | read and write without a network | [`ClientBuilder::offline`] |
//!
//! ```no_run
//! use futures::StreamExt as _;
//! use kalam_link::{Auth, Client, Error, json};
//!
//! # async fn example() -> Result<(), Error> {
//! let client = Client::builder("http://127.0.0.1:8080")
//!     .auth(Auth::basic("root", "secret"))
//!     .build()?;
//!
//! client
//!     .query("INSERT INTO chat.messages (role, content) VALUES ($1, $2)", &[json!("user"), json!("hi")])
//!     .await?;
//!
//! let mut messages = client.live("SELECT * FROM chat.messages ORDER BY id", &[]).await?;
//! while let Some(snapshot) = messages.next().await {
//!     println!("{} messages", snapshot?.rows.len());
//! }
//! # Ok(())
//! # }
//! ```
//!
//! The guide is `docs/sdk/rust.md` in the repository. The protocol itself is implemented by `kalam-link-core`, and this
//! crate provides its sockets, timers and credentials.

mod accounts;
mod agent_run;
mod auth;
mod builder;
mod client;
mod consumer;
mod driver;
mod error;
mod files;
mod http;
mod insert_arrow;
mod live;
mod outbox;
mod query_stream;
mod resend;
mod server_url;
mod storage;
mod stream_batches;
mod stream_into;
mod subscription;
mod tls;
mod transaction;
mod transport;

pub use accounts::Accounts;
#[doc(hidden)]
pub use agent_run::AgentRun;
pub use auth::{Auth, ProviderError};
pub use builder::ClientBuilder;
pub use client::{Client, Link, Transport};
pub use consumer::{Consumer, Event, HandlerError, Start};
pub use error::{AddressProblem, Error};
pub use files::{FileDownload, Files};
pub use insert_arrow::ArrowInsert;
pub use live::{Live, LiveSnapshot};
pub use outbox::{Outbox, OutboxState, OutboxWrite, StoredWrite};
pub use query_stream::{QueryStream, StreamFormat};
pub use storage::Storage;
pub use stream_into::StreamInto;
pub use subscription::Subscription;
pub use transaction::{Isolation, Transaction, TransactionOptions};

pub use kalam_link_core as core;
pub use kalam_link_core::file::{FileInfo, FileLink};
pub use kalam_link_core::http::{
    HealthResponse, LoginResponse, QueryResult, SqlRequest, SqlResponse,
};
pub use kalam_link_core::live_rows::{LiveRows, LiveStatus};
pub use kalam_link_core::message::{
    Change, ChangeType, Row, RowObject, SubscribeOptions, SubscriptionAck, TransactionState,
};
pub use kalam_link_core::offline::{Commit, OfflineOptions};
pub use kalam_link_core::retry::Outcome;
pub use kalam_link_core::session::{
    AuthenticateBy, BackoffOptions, CredentialsReason, DisconnectReason, HeartbeatOptions, Load,
    NetworkHint, QueryError, SessionError, SubscriptionError, SubscriptionEvent,
};
pub use kalam_link_core::{DataType, ErrorCode, Field, Role, SeqId, ServerError, UserId, Value};
pub use serde_json::{Value as Json, json};
