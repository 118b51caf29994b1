//! A client for both databases, which returns the types of a result and the text of its values in one round trip.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::IsNull;
use postgres_protocol::message::backend::{ErrorFields, Message};
use postgres_protocol::message::frontend;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::types::Type;
use tokio_util::either::Either;

use crate::harness::TestNode;
use crate::harness::postgres_server::{PostgresServer, ROOT};

/// A result, or an SQLSTATE followed by its message.
pub type Outcome = Result<ResultSet, String>;

/// The fields of an error or a notice, by the letters that identify them in the protocol.
pub type Report = BTreeMap<char, String>;

/// The result of a query.
#[derive(Debug, Default)]
pub struct ResultSet {
    pub tag: String,
    pub names: Vec<String>,
    /// PostgreSQL's internal name for the type of each column, such as `int4`.
    pub types: Vec<String>,
    pub rows: Vec<Vec<Option<String>>>,
}

/// A session of root.
pub struct Connection {
    /// The notices and the error of the last statement.
    pub reports: Vec<Report>,
    stream: Either<UnixStream, TcpStream>,
    input: BytesMut,
}

const INTERVAL_STYLE: (&str, &str) = ("intervalstyle", "iso_8601");

impl Connection {
    pub async fn to_postgres(server: &mut PostgresServer) -> Self {
        server.connect(ROOT).await;
        let stream = UnixStream::connect(server.socket_path()).await.unwrap();
        let parameters = [
            ("user", ROOT),
            ("database", "postgres"),
            ("timezone", "UTC"),
            INTERVAL_STYLE,
        ];
        let mut output = BytesMut::new();
        frontend::startup_message(parameters, &mut output).unwrap();
        Self::start(Either::Left(stream), &output).await
    }

    pub async fn to_kalamdb(node: &TestNode) -> Self {
        Self::to_listener(node.postgres_address(), &node.token(ROOT).await).await
    }

    pub async fn to_listener(address: SocketAddr, token: &str) -> Self {
        let stream = TcpStream::connect(address).await.unwrap();
        let mut output = BytesMut::new();
        frontend::startup_message([("user", ROOT), INTERVAL_STYLE], &mut output).unwrap();
        frontend::password_message(token.as_bytes(), &mut output).unwrap();
        Self::start(Either::Right(stream), &output).await
    }

    pub async fn query(&mut self, sql: &str) -> Outcome {
        let mut output = BytesMut::new();
        frontend::query(sql, &mut output).unwrap();
        self.exchange(&output).await
    }

    /// Runs a statement through the extended protocol, with untyped text parameters.
    pub async fn execute(&mut self, sql: &str, params: &[Option<String>]) -> Outcome {
        let write = |value: &Option<String>, out: &mut BytesMut| {
            out.extend(value.iter().flat_map(|text| text.bytes()));
            Ok(value.as_ref().map_or(IsNull::Yes, |_| IsNull::No))
        };
        let mut output = BytesMut::new();
        frontend::parse("", sql, [], &mut output).unwrap();
        frontend::describe(b'S', "", &mut output).unwrap();
        assert!(frontend::bind("", "", [], params, write, [], &mut output).is_ok());
        frontend::execute("", 0, &mut output).unwrap();
        frontend::sync(&mut output);
        self.exchange(&output).await
    }

    async fn start(stream: Either<UnixStream, TcpStream>, output: &[u8]) -> Self {
        let input = BytesMut::new();
        let mut connection = Self {
            reports: Vec::new(),
            stream,
            input,
        };
        connection.exchange(output).await.unwrap();
        connection
    }

    async fn exchange(&mut self, output: &[u8]) -> Outcome {
        self.stream.write_all(output).await.unwrap();
        self.reports.clear();
        let (mut result, mut error) = (ResultSet::default(), None);
        loop {
            match Message::parse(&mut self.input).unwrap() {
                None => {
                    let bytes = self.stream.read_buf(&mut self.input).await.unwrap();
                    assert!(
                        bytes > 0,
                        "closed with {error:?} after {}",
                        output.escape_ascii()
                    );
                }
                Some(Message::RowDescription(columns)) => {
                    let name = |oid| Type::from_oid(oid).unwrap().name().to_owned();
                    let types = columns.fields().map(|column| Ok(name(column.type_oid())));
                    result.types = types.collect().unwrap();
                    let names = columns.fields().map(|column| Ok(column.name().to_owned()));
                    result.names = names.collect().unwrap();
                }
                Some(Message::DataRow(row)) => {
                    let values = row
                        .ranges()
                        .map(|range| Ok(range.map(|range| text(&row.buffer()[range]))));
                    result.rows.push(values.collect().unwrap());
                }
                Some(Message::ErrorResponse(response)) => {
                    let report = report(response.fields());
                    error = Some(format!("{} {}", report[&'C'], report[&'M']));
                    self.reports.push(report);
                }
                Some(Message::NoticeResponse(notice)) => self.reports.push(report(notice.fields())),
                Some(Message::CommandComplete(body)) => result.tag = body.tag().unwrap().to_owned(),
                Some(Message::ReadyForQuery(_)) => return error.map_or(Ok(result), Err),
                Some(_) => {}
            }
        }
    }
}

fn report(fields: ErrorFields<'_>) -> Report {
    let fields = fields.map(|field| Ok((char::from(field.type_()), text(field.value_bytes()))));
    fields.collect().unwrap()
}

fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).unwrap().to_owned()
}
