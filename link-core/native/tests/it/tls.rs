//! Tests that one TLS configuration applies to both HTTP and the WebSocket.
//!
//! The certificate is for `127.0.0.1`, which needs no DNS lookup. It was created with
//! `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 36500 -subj /CN=127.0.0.1
//! -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE`.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::JoinHandle;

use kalam_link::{Auth, Client, Error, json};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{
    ClientConfig, NamedGroup, RootCertStore, ServerConfig, ServerConnection, StreamOwned,
};
use tokio_tungstenite::tungstenite::{self, Message};

use crate::mock_server::success;

type Encrypted = StreamOwned<ServerConnection, TcpStream>;

fn certificate() -> CertificateDer<'static> {
    let pem = include_bytes!("tls/certificate.pem");
    CertificateDer::from_pem_slice(pem).expect("the file is valid PEM")
}

/// Serves one connection on a thread. Returns the URL and a handle to the result of `act`.
fn serve<T: Send + 'static>(
    act: impl FnOnce(Encrypted) -> T + Send + 'static,
) -> (String, JoinHandle<T>) {
    let key = PrivateKeyDer::from_pem_slice(include_bytes!("tls/key.pem"))
        .expect("the file is valid PEM");
    let config = ServerConfig::builder_with_provider(kalam_tls::provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default TLS versions")
        .with_no_client_auth()
        .with_single_cert(vec![certificate()], key)
        .expect("the key matches the certificate");
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = listener.local_addr().expect("the listener is bound").port();
    let server = std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("a client connects");
        let connection =
            ServerConnection::new(Arc::new(config)).expect("the configuration is valid");
        act(StreamOwned::new(connection, stream))
    });
    (format!("https://127.0.0.1:{port}"), server)
}

fn trusting(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        roots.add(certificate).expect("the certificate is valid");
    }
    kalam_tls::trust_roots(roots).with_no_client_auth()
}

/// Reads a request up to the end of its JSON body, and responds to it.
fn respond_to_sql(mut stream: Encrypted) -> String {
    let mut request = Vec::new();
    while !request.ends_with(b"}") {
        let mut byte = [0];
        stream
            .read_exact(&mut byte)
            .expect("the request has a body");
        request.extend_from_slice(&byte);
    }
    let body = success(&json!([])).to_string();
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    )
    .expect("the client is connected");
    stream.flush().expect("the client is connected");
    String::from_utf8(request).expect("the request is UTF-8")
}

#[tokio::test]
async fn the_key_exchange_is_post_quantum() {
    let (url, server) = serve(|mut stream| {
        stream.conn.complete_io(&mut stream.sock).unwrap();
        let group = stream.conn.negotiated_key_exchange_group().unwrap().name();
        respond_to_sql(stream);
        group
    });
    let client = Client::builder(url)
        .auth(Auth::jwt("secret"))
        .ca_certificates(include_str!("tls/certificate.pem"))
        .build()
        .unwrap();
    client.query("SELECT 1", &[]).await.unwrap();
    assert_eq!(server.join().unwrap(), NamedGroup::X25519MLKEM768);
}

#[tokio::test]
async fn statements_are_encrypted() {
    let (url, server) = serve(respond_to_sql);
    let client = Client::builder(url)
        .auth(Auth::jwt("secret"))
        .tls(trusting([certificate()]))
        .build()
        .unwrap();
    client.query("SELECT 1", &[]).await.unwrap();
    let request = server.join().unwrap();
    assert!(
        request.starts_with("POST /v1/api/sql HTTP/1.1\r\n"),
        "{request}"
    );
    assert!(
        request.contains("authorization: Bearer secret\r\n"),
        "{request}"
    );
}

#[tokio::test]
async fn sockets_are_encrypted() {
    let (url, server) = serve(|stream| {
        let mut socket = tungstenite::accept(stream).expect("the request is a WebSocket upgrade");
        let hello = socket.read().expect("the client authenticates");
        let accepted = json!({"type": "auth_success", "user_id": "alice", "user": "alice",
            "role": "user", "protocol": {"features": ["seq"]}});
        let frame = Message::text(accepted.to_string());
        socket.send(frame).expect("the client is connected");
        // Read the close frame.
        while socket.read().is_ok() {}
        hello.into_text().expect("the message is text").to_string()
    });
    let client = Client::builder(url)
        .auth(Auth::jwt("secret"))
        .tls(trusting([certificate()]))
        .connect()
        .await
        .unwrap();
    client.close().await;
    assert!(server.join().unwrap().contains("secret"));
}

#[tokio::test]
async fn no_token_is_sent_to_an_untrusted_certificate() {
    let (url, server) = serve(|mut stream| {
        let mut byte = [0];
        stream.read_exact(&mut byte).is_err()
    });
    let client = Client::builder(url)
        .auth(Auth::jwt("secret"))
        .tls(trusting([]))
        .build()
        .unwrap();
    let response = client.query("SELECT 1", &[]).await;
    assert!(
        matches!(response, Err(Error::Unreachable { .. })),
        "{response:?}"
    );
    assert!(server.join().unwrap(), "nothing was sent");
}
