//! HTTP and WebSocket over TLS, with certificates that `openssl` creates.

pub(crate) mod certificates;
mod files;

use futures::StreamExt as _;
use kalam_link::{Auth, Client, ClientBuilder, SubscribeOptions, SubscriptionEvent, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::harness::{
    ClusterProcess, FULL_DRAIN, ROOT_PASSWORD, TestNode, TestResponse, eventually, login,
    unused_address,
};
use certificates::Certificates;

const CERTIFICATE_FILE: &str = "KALAMDB_TLS_CERTIFICATE_FILE";
const KEY_FILE: &str = "KALAMDB_TLS_KEY_FILE";

/// Starts a server with the files `NAME.crt` and `NAME.key`, and returns it with its `https` URL.
async fn start(files: &Certificates, name: &str, extra: &[(&str, &str)]) -> (TestNode, String) {
    let [chain, key] = ["crt", "key"].map(|extension| files.path(&format!("{name}.{extension}")));
    let mut settings = vec![(CERTIFICATE_FILE, chain.as_str()), (KEY_FILE, key.as_str())];
    settings.extend_from_slice(extra);
    let node = TestNode::start_with(&settings).await;
    let url = node.url().replace("http:", "https:");
    (node, url)
}

/// Returns the response to `/metrics` of a new server that uses TLS.
pub(crate) async fn metrics_with_tls() -> String {
    let files = Certificates::new();
    files.issue("server", "127.0.0.1", 30);
    let (node, url) = start(&files, "server", &[]).await;
    let client = files.http_client();
    let token = login(&client, &url, "root", ROOT_PASSWORD).await;
    let response = TestResponse::of(client.get(format!("{url}/metrics")).bearer_auth(token)).await;
    node.stop().await;
    response.text().to_owned()
}

fn root(url: &str) -> ClientBuilder {
    Client::builder(url).auth(Auth::basic("root", ROOT_PASSWORD))
}

/// Returns the error of a request on a new connection with all of its causes, or `None` if the request succeeds.
async fn failure(builder: ClientBuilder) -> Option<String> {
    let error = builder.build().unwrap().health().await.err()?;
    Some(format!("{error:?}"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statements_and_live_queries_work_over_tls() {
    let files = Certificates::new();
    files.issue("server", "127.0.0.1", 30);
    let (node, url) = start(&files, "server", &[]).await;
    let builder = root(&url).ca_certificates(files.read("ca.crt"));
    let client = builder.connect().await.unwrap();
    let create = "CREATE SHARED TABLE t (id INT PRIMARY KEY, body TEXT)";
    client.query(create, &[]).await.unwrap();
    let subscribing = client.subscribe("SELECT * FROM t", &[], SubscribeOptions::default());
    let mut events = subscribing.await.unwrap();

    // The row is larger than the buffers of TLS, and the result is larger than those of TCP.
    let body = "x".repeat(500_000);
    let insert = "INSERT INTO t VALUES (1, $1)";
    client
        .query_over_socket(insert, &[json!(body)])
        .await
        .unwrap();
    loop {
        let event: SubscriptionEvent = events.next().await.unwrap().unwrap();
        if format!("{event:?}").len() > body.len() {
            break;
        }
    }
    let large = "SELECT body FROM t, generate_series(1, 16)";
    for response in [
        client.query(large, &[]).await,
        client.query_over_socket(large, &[]).await,
    ] {
        let rows = response.unwrap().results.remove(0).rows.unwrap();
        assert!(rows == vec![vec![json!(body)]; 16]);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn urls_cookies_and_origins_follow_the_scheme() {
    let files = Certificates::new();
    files.issue("server", "127.0.0.1", 30);
    let (node, url) = start(&files, "server", &[]).await;
    let client = files.http_client();
    let credentials = json!({"user": "root", "password": ROOT_PASSWORD});
    let request = client
        .post(format!("{url}/v1/api/auth/login"))
        .json(&credentials);
    let response = request.send().await.unwrap();
    let cookies = Vec::from_iter(response.headers().get_all("set-cookie"));
    assert_eq!(cookies.len(), 2);
    assert!(
        cookies
            .iter()
            .all(|cookie| cookie.to_str().unwrap().contains("; Secure"))
    );

    let token = login(&client, &url, "root", ROOT_PASSWORD).await;
    let sql = "SELECT api_addr FROM system.cluster; CREATE SHARED TABLE t (id INT PRIMARY KEY); SUBSCRIBE TO t";
    let request = client.post(format!("{url}/v1/api/sql")).bearer_auth(token);
    let response = TestResponse::of(request.json(&json!({"sql": sql}))).await;
    let socket_url = url.replace("https:", "wss:") + "/v1/ws";
    for expected in [&url, &socket_url] {
        assert!(
            response.text().contains(expected.as_str()),
            "{}",
            response.text()
        );
    }

    for (origin, status) in [("https://db.example", 101), ("http://db.example", 403)] {
        let request = client
            .get(format!("{url}/v1/ws"))
            .header("host", "db.example")
            .header("origin", origin)
            .header("connection", "upgrade")
            .header("upgrade", "websocket")
            .header("sec-websocket-version", "13")
            .header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
        assert_eq!(request.send().await.unwrap().status(), status, "{origin}");
    }

    for probe in ["/livez", "/readyz"] {
        assert_eq!(node.get(probe).send().await.unwrap().status(), 200);
    }
    for request in [
        node.get("/metrics"),
        node.get("/ui"),
        node.post("/v1/api/sql"),
    ] {
        let response = request.send().await.unwrap();
        assert_eq!(response.status(), 400);
        assert!(response.text().await.unwrap().contains("requires TLS"));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_handshake_delays_neither_other_clients_nor_a_shutdown() {
    let files = Certificates::new();
    files.issue("server", "127.0.0.1", 30);
    let stall = async |url: &str, bytes: &[u8]| {
        let mut stream = TcpStream::connect(url.trim_start_matches("https://"))
            .await
            .unwrap();
        stream.write_all(bytes).await.unwrap();
        stream
    };
    let record_header = [0x16, 3, 1, 1, 0];

    let hour = [("KALAMDB_TLS_HANDSHAKE_TIMEOUT_MS", "3600000"), FULL_DRAIN];
    let (node, url) = start(&files, "server", &hour).await;
    let _stalled = [stall(&url, &[]).await, stall(&url, &record_header).await];
    assert_eq!(
        failure(root(&url).ca_certificates(files.read("ca.crt"))).await,
        None
    );
    node.stop().await;

    let (node, url) = start(
        &files,
        "server",
        &[("KALAMDB_TLS_HANDSHAKE_TIMEOUT_MS", "200")],
    )
    .await;
    for mut stream in [stall(&url, &[]).await, stall(&url, &record_header).await] {
        assert_eq!(stream.read(&mut [0; 16]).await.unwrap_or(0), 0);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_checks_the_issuer_the_name_and_the_expiry() {
    let files = Certificates::new();
    files.self_sign("own", "127.0.0.1");
    files.issue("expired", "127.0.0.1", -1);
    let trusting = |url: &str, name: &str| root(url).ca_certificates(files.read(name));

    let (node, url) = start(&files, "own", &[]).await;
    assert_eq!(failure(trusting(&url, "own.crt")).await, None);
    assert!(
        failure(trusting(&url, "ca.crt"))
            .await
            .unwrap()
            .contains("InvalidCertificate")
    );
    let unlisted = url.replace("127.0.0.1", "localhost");
    assert!(
        failure(trusting(&unlisted, "own.crt"))
            .await
            .unwrap()
            .contains("NotValidForName")
    );
    let pinning = |name: &str| root(&unlisted).pinned_certificates(files.read(name));
    assert_eq!(failure(pinning("own.crt")).await, None);
    assert!(
        failure(pinning("expired.crt"))
            .await
            .unwrap()
            .contains("UnknownIssuer")
    );
    let error = trusting(&url, "own.key").build().err().unwrap();
    assert!(error.to_string().contains("no certificate"), "{error}");
    node.stop().await;

    let (node, url) = start(&files, "expired", &[]).await;
    assert!(
        failure(trusting(&url, "ca.crt"))
            .await
            .unwrap()
            .contains("Expired")
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_member_uses_tls_while_it_starts_and_advertises_https() {
    let files = Certificates::new();
    let peers = [unused_address(), unused_address()];
    files.issue("server", peers[0].split_once(':').unwrap().0, 30);
    let (chain, key) = (files.path("server.crt"), files.path("server.key"));
    let settings = [(CERTIFICATE_FILE, chain.as_str()), (KEY_FILE, key.as_str())];
    let mut nodes = [0, 1].map(|index| ClusterProcess::new(&peers[index], &peers, &settings));
    let urls = [0, 1].map(|index| format!("https://{}", nodes[index].http_address));
    let client = files.http_client();
    let wait_for = async |url: String, status: u16| {
        eventually(&url, async || {
            (client.get(&url).send().await.ok()?.status() == status).then_some(())
        })
        .await;
    };

    nodes[0].spawn(&[]);
    wait_for(format!("{}/readyz", urls[0]), 503).await;
    wait_for(format!("{}/livez", nodes[0].url()), 200).await;
    wait_for(format!("{}/health", nodes[0].url()), 400).await;
    nodes[1].spawn(&[]);
    wait_for(format!("{}/readyz", urls[1]), 200).await;
    let link = root(&urls[1])
        .ca_certificates(files.read("ca.crt"))
        .build()
        .unwrap();
    let query = link.query("SELECT api_addr FROM system.cluster ORDER BY node_id", &[]);
    let rows = query.await.unwrap().results.remove(0).rows.unwrap();
    assert_eq!(rows, urls.map(|url| vec![json!(url)]));
}
