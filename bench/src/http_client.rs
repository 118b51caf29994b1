//! A keep-alive HTTP client that sends pre-serialized request bodies.

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::Value as Json;

use crate::Failure;

/// A connection to the server under test.
pub struct Client {
    port: u16,
    sender: SendRequest<Full<Bytes>>,
    authorization: String,
    /// The value of the `Accept` header.
    pub accept: &'static str,
    /// The port in the leader hint of the last response.
    pub leader_port: Option<u16>,
}

/// The media type of an Arrow IPC stream.
pub const ARROW: &str = "application/vnd.apache.arrow.stream";

impl Client {
    pub async fn connect(port: u16) -> Result<Self, Failure> {
        let mut client = Self {
            port,
            sender: dial(port).await?,
            authorization: String::new(),
            accept: "application/json",
            leader_port: None,
        };
        let (status, _) = client.send("GET", "/health", Bytes::new()).await?;
        if status != StatusCode::OK {
            return Err(format!("/health returned {status}").into());
        }
        Ok(client)
    }

    /// Connects and signs in as root.
    pub async fn sign_in(port: u16) -> Result<Self, Failure> {
        let mut client = Self::connect(port).await?;
        let body = serde_json::json!({"user": "root", "password": crate::server_process::PASSWORD})
            .to_string();
        let (_, response) = client
            .send("POST", "/v1/api/auth/login", body.into())
            .await?;
        let response: Json = serde_json::from_slice(&response)?;
        let token = response["access_token"]
            .as_str()
            .ok_or_else(|| format!("login failed: {response}"))?;
        client.authorization = format!("Bearer {token}");
        Ok(client)
    }

    /// Opens another connection with the same token.
    pub async fn connect_again(&self, port: u16) -> Result<Self, Failure> {
        let mut client = Self::connect(port).await?;
        client.authorization.clone_from(&self.authorization);
        Ok(client)
    }

    /// Returns the value of the `Authorization` header.
    pub fn authorization(&self) -> &str {
        &self.authorization
    }

    /// Sets the `Authorization` header for subsequent requests.
    pub fn authorize(&mut self, authorization: &str) {
        authorization.clone_into(&mut self.authorization);
    }

    pub async fn send(
        &mut self,
        method: &str,
        path: &str,
        body: Bytes,
    ) -> Result<(StatusCode, Bytes), Failure> {
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("host", "localhost")
            .header("authorization", &self.authorization)
            .header("accept", self.accept)
            .header("content-type", "application/json")
            .body(Full::new(body))?;
        // The server may have closed this connection while it was idle during another measurement.
        if self.sender.ready().await.is_err() {
            self.sender = dial(self.port).await?;
        }
        let response = self.sender.send_request(request).await?;
        let status = response.status();
        self.leader_port = response
            .headers()
            .get("kalamdb-leader")
            .and_then(|url| url.to_str().ok()?.rsplit(':').next()?.parse().ok());
        Ok((status, response.into_body().collect().await?.to_bytes()))
    }

    /// Runs a statement and returns the response. Fails unless the statement succeeds.
    pub async fn sql(&mut self, sql: &str, params: Json) -> Result<Json, Failure> {
        let response = self.sql_body(body(sql, params)).await?;
        Ok(serde_json::from_slice(&response)?)
    }

    /// Sends a pre-serialized body and returns the response. Fails unless the statement succeeds.
    pub async fn sql_body(&mut self, body: Bytes) -> Result<Bytes, Failure> {
        self.post("/v1/api/sql", body).await
    }

    /// Sends a body to a route, and returns the response. Fails unless the status is 200.
    pub async fn post(&mut self, path: &str, body: Bytes) -> Result<Bytes, Failure> {
        let (status, response) = self.send("POST", path, body).await?;
        if status == StatusCode::OK {
            Ok(response)
        } else {
            Err(format!("{status}: {}", String::from_utf8_lossy(&response)).into())
        }
    }
}

async fn dial(port: u16) -> Result<SendRequest<Full<Bytes>>, Failure> {
    let stream = tokio::net::TcpStream::connect(("127.0.0.1", port)).await?;
    stream.set_nodelay(true)?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender)
}

/// Serializes a statement and its parameters as a request body.
pub fn body(sql: &str, params: Json) -> Bytes {
    serde_json::json!({"sql": sql, "params": params})
        .to_string()
        .into()
}
