//! FILE columns. The tests use the table `docs (id, f)`.

mod backups;
mod cluster;
mod downloads;
mod interruptions;
mod multipart;
mod permissions;
mod removal;
mod rewrites;
mod values;

use std::path::{Path, PathBuf};

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::backup::s3_server::S3Server;
use crate::harness::{Session, TestNode, TestResponse, eventually};

pub const USER_TABLE: &str = "CREATE USER TABLE docs (id INT PRIMARY KEY, f FILE)";
const ROUTE: &str = "/v1/files/default/docs";
const INSERT: &str = "INSERT INTO docs (id, f) VALUES ($1, $2)";

/// Deletes the files of deleted rows without a delay.
const KEEP_NOTHING: (&str, &str) = ("KALAMDB_STORAGE_KEEP_REPLACED_HOURS", "0");

/// One user's access to the files of `docs`.
pub struct FileClient(pub Session);

impl FileClient {
    pub async fn of(node: &TestNode, user: &str) -> Self {
        Self(Session {
            client: node.client().clone(),
            url: node.url(),
            token: node.token(user).await,
        })
    }

    pub async fn upload(&self, name: &str, bytes: &[u8]) -> Value {
        let response = self.try_upload(&format!("name={name}"), bytes).await;
        assert_eq!(response.status, 200, "{}", response.text());
        response.json()
    }

    /// Uploads a file, inserts its row, and returns its description.
    pub async fn insert(&self, id: u32, bytes: &[u8]) -> Value {
        let file = self.upload("a.txt", bytes).await;
        self.run(INSERT, json!([id, file])).await;
        file
    }

    /// Downloads the files of all rows, in the order of their keys.
    pub async fn contents(&self) -> Vec<Vec<u8>> {
        let mut contents = Vec::new();
        for row in self
            .sql("SELECT f FROM docs WHERE f IS NOT NULL ORDER BY id")
            .await
            .as_array()
            .unwrap()
        {
            let response = self.download(&parsed(&row[0])).await;
            assert_eq!(response.status, 200, "{}", response.text());
            contents.push(response.bytes);
        }
        contents
    }

    fn request(&self, method: Method, path: &str) -> RequestBuilder {
        self.0
            .client
            .request(method, format!("{}{path}", self.0.url))
            .bearer_auth(&self.0.token)
    }

    pub async fn try_upload(&self, query: &str, bytes: &[u8]) -> TestResponse {
        TestResponse::of(
            self.request(Method::POST, &format!("{ROUTE}?{query}"))
                .body(bytes.to_vec()),
        )
        .await
    }

    async fn get(&self, path: &str) -> TestResponse {
        TestResponse::of(self.request(Method::GET, path)).await
    }

    async fn download(&self, file: &Value) -> TestResponse {
        self.get(&path_of(file)).await
    }

    async fn try_link(&self, file: &Value, query: &str) -> TestResponse {
        TestResponse::of(self.request(Method::POST, &format!("{}/link?{query}", path_of(file))))
            .await
    }

    async fn link(&self, file: &Value, query: &str) -> String {
        self.try_link(file, query).await.json()["url"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Runs statements that must succeed, and returns the last result.
    async fn run(&self, sql: &str, params: Value) -> Value {
        let mut response = self.0.try_sql(sql, params).await.unwrap();
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response["results"].as_array_mut().unwrap().pop().unwrap()
    }

    async fn sql(&self, sql: &str) -> Value {
        self.run(sql, Value::Null).await["rows"].take()
    }

    async fn error(&self, sql: &str, params: Value) -> Value {
        self.0.try_sql(sql, params).await.unwrap()["error"].take()
    }
}

/// Starts a node, and returns it with the clients of the users `ann` and `bob`.
async fn start(schema: &str, settings: &[(&str, &str)]) -> (TestNode, FileClient, FileClient) {
    let node = TestNode::start_with(settings).await;
    node.create_user("ann", "user").await;
    node.create_user("bob", "user").await;
    node.sql_ok("root", schema).await;
    let (ann, bob) = (
        FileClient::of(&node, "ann").await,
        FileClient::of(&node, "bob").await,
    );
    (node, ann, bob)
}

/// Returns the statements that create the storage `far` in a bucket, and `docs` in `storage`.
fn schema_in(storage: &str, bucket: &S3Server) -> String {
    format!(
        "{}; {USER_TABLE} WITH (STORAGE_ID = '{storage}')",
        bucket.create_storage()
    )
}

fn path_of(file: &Value) -> String {
    format!("{ROUTE}/f0001/{}", file["id"].as_str().unwrap())
}

fn parsed(value: &Value) -> Value {
    serde_json::from_str(value.as_str().unwrap()).unwrap()
}

/// Returns bytes whose period is a prime, so that neighbouring parts of a file differ.
fn pattern(length: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..251).repeat(length / 251 + 1);
    bytes.truncate(length);
    bytes
}

/// Returns the uploaded files below a directory, and the parts that the S3 server keeps of unfinished ones.
fn stored(directory: &Path) -> Vec<PathBuf> {
    let is_upload = |path: &PathBuf| {
        path.parent().unwrap().ends_with("files") || path.to_str().unwrap().contains(".upload_id-")
    };
    crate::backup::files(directory)
        .into_iter()
        .filter(is_upload)
        .collect()
}

async fn wait_for_stored(directory: &Path, count: usize) {
    eventually(&format!("{count} stored files"), async || {
        (stored(directory).len() == count).then_some(())
    })
    .await;
}
