//! A PostgreSQL client that can send any message, and returns responses in the shape of the HTTP API.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{TestNode, pg_values};

/// The way in which a statement reaches the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// KalamDB's own HTTP API or WebSocket.
    Native,
    /// A simple query, with text results.
    Simple,
    /// A statement that is described before it is bound, with binary results.
    Extended,
}

impl Protocol {
    pub const ALL: [Self; 3] = [Self::Native, Self::Simple, Self::Extended];
}

/// One connection. A response also has `transaction`, `notices`, the `tag` of each result and the `sqlstate` of an error.
pub struct PgClient {
    /// The messages that the next exchange sends.
    pub output: BytesMut,
    /// The process id and the secret for a cancel request.
    pub key: (i32, i32),
    stream: TcpStream,
    input: BytesMut,
    /// The columns that were last described.
    columns: Vec<(String, u32)>,
    is_binary: bool,
}

impl PgClient {
    pub async fn open(node: &TestNode, user: &str) -> Self {
        Self::log_in(
            node.postgres_address(),
            &[("user", user)],
            &node.token(user).await,
        )
        .await
        .unwrap()
    }

    /// Opens a socket, and sends nothing.
    pub async fn connect(address: SocketAddr) -> Self {
        Self::over(TcpStream::connect(address).await.unwrap())
    }

    fn over(stream: TcpStream) -> Self {
        stream.set_nodelay(true).unwrap();
        Self {
            output: BytesMut::new(),
            key: (0, 0),
            stream,
            input: BytesMut::new(),
            columns: Vec::new(),
            is_binary: false,
        }
    }

    /// Returns the server's error if it rejects the connection.
    pub async fn log_in(
        address: SocketAddr,
        parameters: &[(&str, &str)],
        password: &str,
    ) -> Result<Self, Value> {
        let stream = TcpStream::connect(address).await;
        let mut client = Self::over(stream.map_err(|error| json!(error.to_string()))?);
        frontend::startup_message(parameters.iter().copied(), &mut client.output).unwrap();
        frontend::password_message(password.as_bytes(), &mut client.output).unwrap();
        let mut response = client.exchange().await;
        if response["transaction"] == "closed" {
            Ok(client)
        } else {
            Err(response["error"].take())
        }
    }

    pub async fn sql(&mut self, sql: &str) -> Value {
        self.start(sql).await;
        self.exchange().await
    }

    /// Sends a simple query without waiting for the response.
    pub async fn start(&mut self, sql: &str) {
        (self.columns, self.is_binary) = (Vec::new(), false);
        frontend::query(sql, &mut self.output).unwrap();
        let _ = self.stream.write_all_buf(&mut self.output).await;
    }

    /// Runs a simple query that must succeed, and returns the rows of its last result.
    pub async fn ok(&mut self, sql: &str) -> Value {
        let response = self.sql(sql).await;
        assert_eq!(response["status"], "success", "{sql}: {response}");
        response["results"].as_array().unwrap().last().unwrap()["rows"].clone()
    }

    /// Returns the SQLSTATE of a simple query, or an empty string if it succeeds.
    pub async fn code(&mut self, sql: &str) -> String {
        self.sql(sql).await["error"]["sqlstate"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Runs SQL with `protocol` if that is possible: parameters need a prepared statement, and a script cannot be one.
    pub async fn run(&mut self, protocol: Protocol, sql: &str, params: &[Value]) -> Value {
        if params.is_empty()
            && (protocol == Protocol::Simple || kalam_link_core::statements::split(sql).count() > 1)
        {
            return self.sql(sql).await;
        }
        frontend::parse(
            "",
            sql,
            params.iter().map(pg_values::declared_oid),
            &mut self.output,
        )
        .unwrap();
        frontend::describe(b'S', "", &mut self.output).unwrap();
        let described = self.sync().await;
        if described["status"] != "success" {
            return described;
        }
        let oids = described["parameters"].as_array().unwrap();
        let values = params
            .iter()
            .zip(oids)
            .map(|(param, oid)| pg_values::to_text(param, oid.as_u64().unwrap() as u32));
        self.is_binary = protocol == Protocol::Extended;
        self.bind("", "", values.collect());
        if protocol == Protocol::Simple {
            frontend::describe(b'P', "", &mut self.output).unwrap();
        }
        frontend::execute("", 0, &mut self.output).unwrap();
        self.sync().await
    }

    /// Queues Parse, Bind, Describe and Execute with untyped text values, as node-postgres sends them.
    pub fn queue(&mut self, sql: &str, values: &[&str], rows_max: i32) {
        frontend::parse("", sql, [], &mut self.output).unwrap();
        self.bind(
            "",
            "",
            values
                .iter()
                .map(|value| Some((*value).to_owned()))
                .collect(),
        );
        frontend::describe(b'P', "", &mut self.output).unwrap();
        frontend::execute("", rows_max, &mut self.output).unwrap();
    }

    pub fn bind(&mut self, portal: &str, statement: &str, values: Vec<Option<String>>) {
        let write = |value: Option<String>, out: &mut BytesMut| {
            out.extend(value.iter().flat_map(|text| text.bytes()));
            Ok(if value.is_some() {
                IsNull::No
            } else {
                IsNull::Yes
            })
        };
        assert!(
            frontend::bind(
                portal,
                statement,
                [],
                values,
                write,
                [self.is_binary.into()],
                &mut self.output
            )
            .is_ok()
        );
    }

    pub async fn sync(&mut self) -> Value {
        frontend::sync(&mut self.output);
        self.exchange().await
    }

    /// Runs COPY FROM STDIN with messages of `chunk` bytes.
    pub async fn copy_in(
        &mut self,
        sql: &str,
        data: &(impl AsRef<[u8]> + ?Sized),
        chunk: usize,
    ) -> Value {
        self.start(sql).await;
        for part in data.as_ref().chunks(chunk) {
            frontend::CopyData::new(part)
                .unwrap()
                .write(&mut self.output);
        }
        frontend::copy_done(&mut self.output);
        self.exchange().await
    }

    /// Sends the output, and reads up to ReadyForQuery. `transaction` is null if the server closes the connection instead.
    pub async fn exchange(&mut self) -> Value {
        let _ = self.stream.write_all_buf(&mut self.output).await;
        let (mut response, mut results, mut rows, mut notices) =
            (json!({}), Vec::new(), Vec::new(), Vec::new());
        while let Some(message) = self.receive().await {
            match message {
                Message::BackendKeyData(key) => self.key = (key.process_id(), key.secret_key()),
                Message::ParameterStatus(setting) => {
                    response["settings"][setting.name().unwrap()] = setting.value().unwrap().into()
                }
                Message::ParameterDescription(types) => {
                    response["parameters"] = types.parameters().collect::<Vec<_>>().unwrap().into()
                }
                Message::NoData => self.columns.clear(),
                Message::RowDescription(description) => {
                    self.columns = description
                        .fields()
                        .map(|field| Ok((field.name().to_owned(), field.type_oid())))
                        .collect()
                        .unwrap()
                }
                Message::DataRow(row) => {
                    let decode = if self.is_binary {
                        pg_values::from_binary
                    } else {
                        pg_values::from_text
                    };
                    let values = row.ranges().enumerate().map(|(index, range)| {
                        Ok(range.map(|range| decode(&row.buffer()[range], self.columns[index].1)))
                    });
                    rows.push(json!(values.collect::<Vec<_>>().unwrap()));
                }
                Message::CopyData(data) => rows.push(str::from_utf8(data.data()).unwrap().into()),
                Message::PortalSuspended => {
                    results.push(self.result("suspended", std::mem::take(&mut rows)))
                }
                Message::CommandComplete(complete) => {
                    results.push(self.result(complete.tag().unwrap(), std::mem::take(&mut rows)));
                    self.columns.clear();
                }
                Message::NoticeResponse(notice) => {
                    notices.push(report(notice.fields())["message"].take())
                }
                Message::ErrorResponse(error) => response["error"] = report(error.fields()),
                Message::ReadyForQuery(ready) => {
                    response["transaction"] = match ready.status() {
                        b'I' => "closed",
                        b'T' => "open",
                        _ => "failed",
                    }
                    .into();
                    break;
                }
                _ => {}
            }
        }
        let is_success = response["error"].is_null() && !response["transaction"].is_null();
        response["status"] = if is_success { "success" } else { "error" }.into();
        (response["results"], response["notices"]) = (results.into(), notices.into());
        response
    }

    async fn receive(&mut self) -> Option<Message> {
        loop {
            if let Some(message) = Message::parse(&mut self.input).unwrap() {
                return Some(message);
            }
            let read = tokio::time::timeout(
                Duration::from_secs(120),
                self.stream.read_buf(&mut self.input),
            );
            read.await
                .expect("the server neither responds nor closes")
                .ok()
                .filter(|bytes| *bytes > 0)?;
        }
    }

    fn result(&self, tag: &str, rows: Vec<Value>) -> Value {
        let schema = Vec::from_iter(
            self.columns
                .iter()
                .map(|(name, oid)| json!({"name": name, "data_type": pg_values::data_type(*oid)})),
        );
        let count = tag
            .rsplit(' ')
            .next()
            .and_then(|count| count.parse::<u64>().ok());
        json!({"tag": tag, "row_count": count, "rows": rows, "schema": (!schema.is_empty()).then_some(schema)})
    }
}

fn report(mut fields: ErrorFields<'_>) -> Value {
    let mut report = json!({});
    while let Some(field) = fields.next().unwrap() {
        let name = match field.type_() {
            b'C' => "sqlstate",
            b'R' => "code",
            b'M' => "message",
            b'H' => "hint",
            b'W' => "context",
            b'n' | b'c' => "name",
            _ => continue,
        };
        report[name] = str::from_utf8(field.value_bytes()).unwrap().into();
    }
    report
}
