//! A webhook receiver whose responses a test controls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::net::TcpListener;

use crate::harness::eventually;

pub const SECRET: &str = "OnlyTheTestsSignWithThisKey00000";

/// Stands for a response that never comes.
pub const HANG: u16 = 0;

/// The wait that a response with status 429 requests. It exceeds the first backoff.
pub const RETRY_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub struct Request {
    pub at: Instant,
    pub uri: Uri,
    pub headers: HeaderMap,
    pub event: Value,
    pub status: u16,
}

/// Chooses the status for a user and a row id.
type Respond = Box<dyn FnMut(&str, u64) -> u16 + Send>;

#[derive(Clone)]
pub struct Receiver {
    pub url: String,
    state: Arc<Mutex<(Respond, Vec<Request>)>>,
}

impl Receiver {
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let receiver = Self {
            url: format!("http://{}/hook", listener.local_addr().unwrap()),
            state: Arc::new(Mutex::new((Box::new(|_, _| 204), Vec::new()))),
        };
        let own = receiver.clone();
        let handle = move |uri: Uri, headers: HeaderMap, body: String| async move {
            let status = own.record(uri, headers, serde_json::from_str(&body).unwrap());
            if status == HANG {
                std::future::pending::<()>().await;
            }
            (
                StatusCode::from_u16(status).unwrap(),
                (status == 429).then(|| [("retry-after", RETRY_AFTER.as_secs().to_string())]),
                [("location", "/elsewhere")],
            )
        };
        tokio::spawn(axum::serve(listener, Router::new().fallback(handle)).into_future());
        receiver
    }

    fn record(&self, uri: Uri, headers: HeaderMap, event: Value) -> u16 {
        let (respond, requests) = &mut *self.state.lock();
        let status = respond(
            event["data"]["user"].as_str().unwrap(),
            event["data"]["key"]["id"].as_u64().unwrap(),
        );
        requests.push(Request {
            at: Instant::now(),
            uri,
            headers,
            event,
            status,
        });
        status
    }

    pub fn create_sink(&self, name: &str, more_options: &str) -> String {
        format!(
            "CREATE SINK {name} FROM TOPIC changes TO WEBHOOK '{}?code=query-token' WITH (SECRET = '{SECRET}', ALLOW_HTTP = true{more_options})",
            self.url
        )
    }

    pub fn respond(&self, respond: impl FnMut(&str, u64) -> u16 + Send + 'static) {
        self.state.lock().0 = Box::new(respond);
    }

    pub fn requests(&self) -> Vec<Request> {
        self.state.lock().1.clone()
    }

    /// Returns the row ids of the user's requests that got this status, in the order of arrival.
    pub fn ids(&self, user: &str, status: u16) -> Vec<u64> {
        let requests = self
            .requests()
            .into_iter()
            .filter(|request| request.status == status && request.event["data"]["user"] == user);
        requests
            .map(|request| request.event["data"]["key"]["id"].as_u64().unwrap())
            .collect()
    }

    pub async fn wait_for(&self, user: &str, status: u16, id: u64) {
        eventually(
            &format!("status {status} for row {id} of {user}"),
            async || self.ids(user, status).contains(&id).then_some(()),
        )
        .await;
    }
}
