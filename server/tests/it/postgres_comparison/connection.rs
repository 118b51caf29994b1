//! A client for both databases, which returns the types of a result and the text of its values in one round trip.

use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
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

/// The result of a query.
#[derive(Debug, Default)]
pub struct ResultSet {
    /// PostgreSQL's internal name for the type of each column, such as `int4`.
    pub types: Vec<String>,
    pub rows: Vec<Vec<Option<String>>>,
}

/// A session that sends simple queries.
pub struct Connection {
    stream: Either<UnixStream, TcpStream>,
    input: BytesMut,
}

impl Connection {
    pub async fn to_postgres(server: &mut PostgresServer) -> Self {
        server.connect(ROOT).await;
        let stream = UnixStream::connect(server.socket_path()).await.unwrap();
        let parameters = [
            ("user", ROOT),
            ("database", "postgres"),
            ("timezone", "UTC"),
            ("intervalstyle", "iso_8601"),
        ];
        let mut output = BytesMut::new();
        frontend::startup_message(parameters, &mut output).unwrap();
        Self::start(Either::Left(stream), &output).await
    }

    pub async fn to_kalamdb(node: &TestNode) -> Self {
        let stream = TcpStream::connect(node.postgres_address()).await.unwrap();
        let mut output = BytesMut::new();
        frontend::startup_message([("user", ROOT)], &mut output).unwrap();
        frontend::password_message(node.token(ROOT).await.as_bytes(), &mut output).unwrap();
        Self::start(Either::Right(stream), &output).await
    }

    pub async fn query(&mut self, sql: &str) -> Outcome {
        let mut output = BytesMut::new();
        frontend::query(sql, &mut output).unwrap();
        self.exchange(&output).await
    }

    async fn start(stream: Either<UnixStream, TcpStream>, output: &[u8]) -> Self {
        let input = BytesMut::new();
        let mut connection = Self { stream, input };
        connection.exchange(output).await.unwrap();
        connection
    }

    async fn exchange(&mut self, output: &[u8]) -> Outcome {
        self.stream.write_all(output).await.unwrap();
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
                }
                Some(Message::DataRow(row)) => {
                    let values = row
                        .ranges()
                        .map(|range| Ok(range.map(|range| text(&row.buffer()[range]))));
                    result.rows.push(values.collect().unwrap());
                }
                Some(Message::ErrorResponse(response)) => {
                    error = Some(code_and_message(response.fields()))
                }
                Some(Message::ReadyForQuery(_)) => return error.map_or(Ok(result), Err),
                Some(_) => {}
            }
        }
    }
}

fn code_and_message(mut fields: ErrorFields<'_>) -> String {
    let (mut code, mut message) = (String::new(), String::new());
    while let Some(field) = fields.next().unwrap() {
        match field.type_() {
            b'C' => code = text(field.value_bytes()),
            b'M' => message = text(field.value_bytes()),
            _ => {}
        }
    }
    format!("{code} {message}")
}

fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).unwrap().to_owned()
}
