//! TLS and SASL, which the mock broker lacks. A gateway in front of it adds both.

use std::io;
use std::sync::Arc;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::kafka_broker::MockKafka;
use super::{assert_fails, run, wait_for};
use crate::harness::ServerProcess;

const PASSWORD: &str = "pässword, of=tests";
const SASL_HANDSHAKE: u8 = 17;
const API_VERSIONS: u8 = 18;
const SASL_AUTHENTICATE: u8 = 36;

/// Returns the gateway's port and its certificate.
async fn start_gateway(broker: String, host: &str, is_ca: IsCa) -> (u16, String) {
    let mut parameters = CertificateParams::new([host.to_owned()]).unwrap();
    parameters.is_ca = is_ca;
    let key = KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let config = rustls::ServerConfig::builder_with_provider(kalam_tls::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into());
    let (tls, listener) = (
        TlsAcceptor::from(Arc::new(config.unwrap())),
        TcpListener::bind("127.0.0.1:0").await.unwrap(),
    );
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(tls.clone(), client, broker.clone(), port));
        }
    });
    (
        port,
        format!(
            "-----BEGIN CERTIFICATE-----\r\n{}\r\n-----END CERTIFICATE-----\r\n",
            STANDARD.encode(certificate.der())
        ),
    )
}

async fn serve(tls: TlsAcceptor, client: TcpStream, broker: String, port: u16) -> io::Result<()> {
    let (mut client, mut broker, mut login) = (
        tls.accept(client).await?,
        TcpStream::connect(broker).await?,
        Login::default(),
    );
    let [inner, outer] = [broker.peer_addr()?.port(), port]
        .map(|port| [&b"127.0.0.1\0\0"[..], &port.to_be_bytes()].concat());
    loop {
        let request = read_frame(&mut client).await?;
        let (correlation_id, body) = (&request[4..8], &request[10 + usize::from(request[9])..]);
        let response = match request[1] {
            SASL_HANDSHAKE => {
                login.mechanism = String::from_utf8_lossy(&body[2..]).into();
                [correlation_id, &[0; 6]].concat()
            }
            SASL_AUTHENTICATE => {
                let (code, text) = login
                    .step(str::from_utf8(&body[4..]).unwrap())
                    .map_or((58, String::new()), |text| (0, text));
                [
                    correlation_id,
                    &[0, code, 0, 0],
                    &(text.len() as u32).to_be_bytes(),
                    text.as_bytes(),
                ]
                .concat()
            }
            key if key == API_VERSIONS || login.is_complete => {
                write_frame(&mut broker, &request).await?;
                let mut response = read_frame(&mut broker).await?;
                // The metadata must name the gateway.
                if let Some(at) = response
                    .windows(inner.len())
                    .position(|window| window == inner)
                {
                    response[at..at + inner.len()].copy_from_slice(&outer);
                }
                response
            }
            _ => return Ok(()),
        };
        write_frame(&mut client, &response).await?;
    }
}

pub async fn read_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

pub async fn write_frame(stream: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    stream
        .write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())
        .await?;
    stream.flush().await
}

/// The server's side of SASL, for the user `k`.
#[derive(Default)]
struct Login {
    mechanism: String,
    transcript: String,
    is_complete: bool,
}

impl Login {
    fn step(&mut self, message: &str) -> Option<String> {
        let (algorithm, derivation) = match &*self.mechanism {
            "SCRAM-SHA-256" => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            "SCRAM-SHA-512" => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
            other => {
                self.is_complete = other == "PLAIN" && message == format!("\0k\0{PASSWORD}");
                return self.is_complete.then(String::new);
            }
        };
        if let Some(nonce) = message.strip_prefix("n,,n=k,r=") {
            let challenge = format!("r={nonce}more,s={},i=4096", STANDARD.encode("salt"));
            self.transcript = format!("n=k,r={nonce},{challenge},c=biws,r={nonce}more");
            return Some(challenge);
        }
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes())
                .as_ref()
                .to_vec()
        };
        let hash = |bytes: &[u8]| {
            digest::digest(algorithm.digest_algorithm(), bytes)
                .as_ref()
                .to_vec()
        };
        let mut salted = hash(&[]);
        pbkdf2::derive(
            derivation,
            4096.try_into().unwrap(),
            b"salt",
            PASSWORD.as_bytes(),
            &mut salted,
        );
        let (stored, proof) = (
            hash(&sign(&salted, "Client Key")),
            STANDARD.decode(message.split_once(",p=")?.1).ok()?,
        );
        self.is_complete = hash(&Vec::from_iter(
            proof
                .iter()
                .zip(sign(&stored, &self.transcript))
                .map(|(a, b)| a ^ b),
        )) == stored;
        self.is_complete.then(|| {
            format!(
                "v={}",
                STANDARD.encode(sign(&sign(&salted, "Server Key"), &self.transcript))
            )
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rows_of_every_type_pass_from_a_sink_to_a_source_over_tls_and_sasl() {
    const COLUMNS: &str = "(id BIGINT PRIMARY KEY, a DECIMAL(9, 2), b TIMESTAMP, c DATE, d JSON, e BYTES, f UUID, g EMBEDDING(2), h DOUBLE, i BOOLEAN)";
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let (root, (port, certificate)) = (
        server.session(),
        start_gateway(kafka.brokers.clone(), "127.0.0.1", IsCa::NoCa).await,
    );
    run(&root, &format!("CREATE SHARED TABLE a {COLUMNS}; CREATE SHARED TABLE b {COLUMNS}; CREATE TOPIC changes;
            ALTER TOPIC changes ADD SOURCE a ON INSERT; ALTER TOPIC changes ADD SOURCE a ON DELETE")).await;
    let tls = format!("TLS = true, TLS_CA = '{certificate}'");
    let access = |mechanism: &str, password: &str| {
        format!("{tls}, SASL = '{mechanism}', USER = 'k', PASSWORD = '{password}'")
    };
    let sink = |options: &str| {
        format!(
            "CREATE SINK export FROM TOPIC changes TO KAFKA '127.0.0.1:{port}' WITH (TOPIC = 't', FORMAT = 'upsert', {options})"
        )
    };
    for (options, message) in [
        ("TLS = false", "TLS"),
        ("TLS = true", "certificate"),
        (&tls, "SASL is missing"),
        (&access("plain", "wrong"), "rejected USER"),
        (&access("scram-sha-512", "wrong"), "rejected USER"),
    ] {
        assert_fails(&root, &sink(options), message).await;
    }
    run(&root, &sink(&access("plain", PASSWORD))).await;
    run(
        &root,
        &format!(
            "ALTER SINK export SET ({})",
            access("scram-sha-256", PASSWORD)
        ),
    )
    .await;
    run(&root, &format!("CREATE SOURCE feed FROM KAFKA '127.0.0.1:{port}' INTO b AS USER 'root' WITH (TOPIC = 't', {})", access("SCRAM-SHA-512", PASSWORD))).await;
    run(&root, r#"INSERT INTO a VALUES (9007199254740993, 1.5, NOW(), '2026-01-31', '{"a": 1}', X'00ff', UUID_V7(), '[1, 2]', 0.1, true);
        INSERT INTO a (id) VALUES (1), (2); DELETE FROM a WHERE id = 2"#).await;
    wait_for(&root, "processed = 4 AND lag = 0").await;
    assert_eq!(
        run(&root, "SELECT * FROM b ORDER BY id").await,
        run(&root, "SELECT * FROM a ORDER BY id").await
    );
}

/// `openssl req -x509` creates such certificates.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_self_signed_certificate_that_is_marked_as_a_ca_is_trusted_for_its_own_name() {
    const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);
    let (server, kafka) = (ServerProcess::start(&[]).await, MockKafka::start(1).await);
    let (port, certificate) = start_gateway(kafka.brokers.clone(), "127.0.0.1", CA).await;
    let (other_port, other) = start_gateway(kafka.brokers.clone(), "other.test", CA).await;
    let sink = |port: u16, trusted: &str| {
        format!("CREATE SINK export FROM TOPIC changes TO KAFKA '127.0.0.1:{port}'
             WITH (TOPIC = 't', TLS = true, TLS_CA = '{trusted}', SASL = 'plain', USER = 'k', PASSWORD = '{PASSWORD}')")
    };
    let root = server.session();
    run(&root, "CREATE TOPIC changes").await;
    assert_fails(&root, &sink(port, &other), "invalid peer certificate").await;
    assert_fails(&root, &sink(other_port, &other), "not valid for name").await;
    run(&root, &sink(port, &certificate)).await;
}
