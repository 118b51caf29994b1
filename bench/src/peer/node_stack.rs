//! The `stack` peer: a typical chat backend built on Node, PostgreSQL and `ws`. Its source is `stack.mjs`.

use bytes::Bytes;
use hyper::StatusCode;
use serde_json::{Value as Json, json};

use super::{
    Change, Durability, PAGE, RANGE, Workload, conversations, insert_or_delete, parent_of, spread,
    spread_range,
};
use crate::Failure;
use crate::app_queries::{self, AppQuery};
use crate::http_client::Client;
use crate::row_marker::{TEXT, count};

/// Returns the backend's source code, for Node to run.
pub fn script() -> String {
    include_str!("stack.mjs").replace(
        "const everyday = []",
        &format!("const everyday = {:#}", json!(app_queries::ALL)),
    )
}

/// A running instance of the backend.
pub struct Stack {
    pub port: u16,
    pub node: u32,
    pub postmaster: u32,
}

impl Stack {
    pub async fn open(port: u16, rows: u64) -> Result<Self, Failure> {
        let mut client = Client::connect(port).await?;
        let fill = json!({"rows": rows, "conversations": conversations(rows), "body": TEXT});
        let response = call(&mut client, "POST", "/fill", fill.to_string().into()).await?;
        let processes: Json = serde_json::from_slice(&response)?;
        let process = |name: &str| -> Result<u32, Failure> {
            let pid = processes[name].as_u64();
            let pid = pid.ok_or_else(|| {
                format!("the peer runs another version of the script: {processes}")
            })?;
            Ok(u32::try_from(pid)?)
        };
        Ok(Self {
            port,
            node: process("node")?,
            postmaster: parent_of(process("backend")?)?,
        })
    }

    pub async fn worker(&self, workload: Workload, rows: u64) -> Result<StackWorker, Failure> {
        Ok(StackWorker {
            client: Client::connect(self.port).await?,
            workload,
            rows,
        })
    }

    pub async fn row(&self, id: u64) -> Result<[String; 3], Failure> {
        let mut client = Client::connect(self.port).await?;
        let response = call(&mut client, "GET", &format!("/big/{id}"), Bytes::new()).await?;
        let row: Json = serde_json::from_slice(&response)?;
        let text = |name: &str| match &row[name] {
            Json::String(text) => text.clone(),
            other => other.to_string(),
        };
        Ok([text("conversation_id"), text("author"), text("body")])
    }

    pub async fn page(&self, conversation: u64) -> Result<Vec<String>, Failure> {
        self.ids(&format!("/chat/{conversation}")).await
    }

    pub async fn set_up(&self, query: &AppQuery, rows: u64) -> Result<Vec<String>, Failure> {
        let (path, groups) = (path_of(query, 0, rows), query.groups(rows));
        let size = json!({"groups": groups, "last": groups * PAGE - 1});
        call(
            &mut Client::connect(self.port).await?,
            "POST",
            &path,
            size.to_string().into(),
        )
        .await?;
        self.ids(&path).await
    }

    async fn ids(&self, path: &str) -> Result<Vec<String>, Failure> {
        let mut client = Client::connect(self.port).await?;
        let response = call(&mut client, "GET", path, Bytes::new()).await?;
        let rows: Vec<Json> = serde_json::from_slice(&response)?;
        let ids = rows.iter().filter_map(|row| row["id"].as_str());
        Ok(ids.map(str::to_owned).collect())
    }

    /// Inserts a row that is pushed to the feed's subscribers.
    pub async fn feed(client: &mut Client, row: Bytes) -> Result<(), Failure> {
        call(client, "POST", "/feed", row).await?;
        Ok(())
    }

    /// Reads the latest rows of a conversation from the feed table.
    pub async fn page_of_feed(client: &mut Client, conversation: u64) -> Result<(), Failure> {
        call(
            client,
            "GET",
            &format!("/feed/{conversation}"),
            Bytes::new(),
        )
        .await?;
        Ok(())
    }
}

fn path_of(query: &AppQuery, n: u64, rows: u64) -> String {
    let parameter = query.parameter(n, rows).map(|number| format!("/{number}"));
    format!(
        "/everyday/{}{}",
        query.scenario,
        parameter.unwrap_or_default()
    )
}

async fn call(
    client: &mut Client,
    method: &str,
    path: &str,
    body: Bytes,
) -> Result<Bytes, Failure> {
    let (status, response) = client.send(method, path, body).await?;
    match status {
        StatusCode::OK => Ok(response),
        _ => Err(format!(
            "{method} {path}: {status}: {}",
            String::from_utf8_lossy(&response)
        )
        .into()),
    }
}

/// Serializes a row as a request body.
pub fn row(id: u64, conversation: u64, author: u64, body: &str) -> Bytes {
    json!({
        "id": id.to_string(),
        "conversation_id": conversation.to_string(),
        "author": format!("author-{author}"),
        "body": body,
    })
    .to_string()
    .into()
}

/// One client connection to the backend.
pub struct StackWorker {
    client: Client,
    workload: Workload,
    rows: u64,
}

impl StackWorker {
    pub async fn operate(&mut self, n: u64) -> Result<(), Failure> {
        let Self { workload, rows, .. } = *self;
        let message = |id: u64| row(id, id % 100, id % 50, TEXT);
        let (method, path, body) = match workload {
            Workload::Insert(durability) => {
                let durability = match durability {
                    Durability::Relaxed => "relaxed",
                    Durability::Sync => "sync",
                };
                let path = format!("/messages?durability={durability}");
                ("POST", path, message(n))
            }
            Workload::Get => ("GET", format!("/big/{}", spread(n, rows)), Bytes::new()),
            Workload::Page => {
                let conversation = spread(n, conversations(rows));
                ("GET", format!("/chat/{conversation}"), Bytes::new())
            }
            Workload::AppQuery(query) => ("GET", path_of(query, n, rows), Bytes::new()),
            Workload::Update => {
                let body = json!({"body": format!("{TEXT} {n}")}).to_string();
                ("PATCH", format!("/big/{}", spread(n, rows)), body.into())
            }
            Workload::InsertAndDelete => match insert_or_delete(n, rows) {
                Change::Insert(id) => ("POST", "/big".to_owned(), message(id)),
                Change::Delete(id) => ("DELETE", format!("/big/{id}"), Bytes::new()),
            },
            Workload::UpdateRange => {
                let first = spread_range(n, rows);
                let path = format!("/big?from={first}&to={}", first + RANGE);
                let body = json!({"author": format!("author-{n}")}).to_string();
                ("PATCH", path, body.into())
            }
        };
        let response = call(&mut self.client, method, &path, body).await?;
        let is_right = match workload {
            Workload::Get => count(&response, br#""id":"#) == 1,
            Workload::Page => count(&response, br#""id":"#) as u64 == PAGE,
            Workload::AppQuery(query) => count(&response, br#""id":"#) as u64 == query.rows,
            _ => response == format!(r#"{{"changed":{}}}"#, workload.changes()),
        };
        if is_right {
            Ok(())
        } else {
            let response = String::from_utf8_lossy(&response);
            Err(format!("{method} {path} returned an unexpected response: {response}").into())
        }
    }
}
