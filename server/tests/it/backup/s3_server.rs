//! An S3 server that counts requests and can hold them back, which pauses a backup at a known point.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;
use serde_json::json;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::Variables;
use crate::harness::eventually;

/// The URL of the storage `far`.
pub const SOURCE: &str = "s3://bucket/prefix";

const ACCOUNT: &str = "kalam";
const KEY: &str = "key-of-tests";

pub struct S3Server {
    endpoint: String,
    gate: Arc<Gate>,
    dir: TempDir,
}

/// The state that all connections share.
struct Gate {
    /// The method, and a part of the path, of the requests that are held back.
    rule: watch::Sender<Option<(Method, &'static str)>>,
    requests: AtomicUsize,
    held: AtomicUsize,
}

impl S3Server {
    pub async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("bucket")).unwrap();
        let mut builder = S3ServiceBuilder::new(s3s_fs::FileSystem::new(dir.path()).unwrap());
        builder.set_auth(SimpleAuth::from_single(ACCOUNT, KEY));
        let service = builder.build();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = Self {
            endpoint: format!("http://{}", listener.local_addr().unwrap()),
            gate: Arc::new(Gate {
                rule: watch::Sender::new(None),
                requests: AtomicUsize::new(0),
                held: AtomicUsize::new(0),
            }),
            dir,
        };
        let gate = Arc::clone(&server.gate);
        let handler = service_fn(move |request: Request<Incoming>| {
            let (gate, service) = (Arc::clone(&gate), service.clone());
            let (method, path) = (request.method().clone(), request.uri().path().to_owned());
            async move {
                gate.pass(method, path).await;
                Service::call(&service, request).await
            }
        });
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let connection = TokioIo::new(stream);
                tokio::spawn(http1::Builder::new().serve_connection(connection, handler.clone()));
            }
        });
        server
    }

    /// Returns the statement that creates the storage `far`.
    pub fn create_storage(&self) -> String {
        let credentials = json!({"access_key_id": ACCOUNT, "secret_access_key": KEY});
        let config = json!({"endpoint": self.endpoint, "allow_http": true});
        format!(
            "CREATE STORAGE far TYPE 's3' BUCKET 'bucket/prefix' CREDENTIALS '{credentials}' CONFIG '{config}'"
        )
    }

    /// Returns the variables with which a command reads [`SOURCE`].
    pub fn variables(&self) -> Variables {
        vec![
            ("AWS_ACCESS_KEY_ID", ACCOUNT.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", KEY.to_owned()),
            ("AWS_SESSION_TOKEN", String::new()),
            ("AWS_ENDPOINT_URL", self.endpoint.clone()),
        ]
    }

    /// Returns the directory that holds the backups of the storage `far`.
    pub fn backups(&self) -> PathBuf {
        self.dir.path().join("bucket/prefix/.backups")
    }

    /// Returns the directory that holds all objects, and the parts of unfinished uploads.
    pub fn root(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    pub fn requests(&self) -> usize {
        self.gate.requests.load(Ordering::SeqCst)
    }

    /// Holds back the requests with this method whose path contains `part`.
    pub fn hold(&self, method: Method, part: &'static str) {
        self.gate.held.store(0, Ordering::SeqCst);
        self.gate.rule.send_replace(Some((method, part)));
    }

    pub async fn wait_until_held(&self) {
        eventually("a request to be held", async || {
            (self.gate.held.load(Ordering::SeqCst) > 0).then_some(())
        })
        .await;
    }

    pub fn release(&self) {
        self.gate.rule.send_replace(None);
    }
}

impl Gate {
    async fn pass(&self, method: Method, path: String) {
        self.requests.fetch_add(1, Ordering::SeqCst);
        let mut rules = self.rule.subscribe();
        loop {
            let rule = rules.borrow_and_update().clone();
            if !rule.is_some_and(|(held, part)| held == method && path.contains(part)) {
                return;
            }
            self.held.fetch_add(1, Ordering::SeqCst);
            rules.changed().await.unwrap();
        }
    }
}
