//! Mutual TLS between nodes. Every node derives the same key pair from the cluster's secret, and trusts only that key.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hkdf;
use rcgen::{CertificateParams, KeyPair, PKCS_ED25519};
use rustls::pki_types::{PrivatePkcs8KeyDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig, version};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use crate::error::Error;

pub(crate) type TlsStream = tokio_rustls::TlsStream<TcpStream>;

/// The name in every node's certificate. The first frame of a connection identifies the node.
const SERVER_NAME: &str = "kalamdb-cluster";

/// The HKDF salt. Changing it would keep nodes of different releases from connecting.
const SALT: &[u8] = b"kalamdb cluster key 1";

/// The DER encoding of an Ed25519 private key in PKCS8, up to its 32-byte seed (RFC 8410, section 7).
const PKCS8_PREFIX: [u8; 16] = [
    0x30, 0x2e, 0x02, 0x01, 0x00, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x04, 0x22, 0x04, 0x20,
];

/// The time limit for the handshake of an incoming connection.
const HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The client and server side of a node's TLS. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tls {
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Tls {
    pub fn from_secret(secret: &[u8]) -> Result<Self, Error> {
        Self::configure(secret).map_err(|error| Error::Tls {
            reason: error.to_string(),
        })
    }

    fn configure(secret: &[u8]) -> Result<Self, Box<dyn std::error::Error>> {
        let mut seed = [0; 32];
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
        extracted
            .expand(&[], hkdf::HKDF_SHA256)
            .and_then(|output| output.fill(&mut seed))
            .map_err(|_| "HKDF failed")?;
        let key = PrivatePkcs8KeyDer::from([&PKCS8_PREFIX[..], &seed].concat());
        let key_pair = KeyPair::from_pkcs8_der_and_sign_algo(&key, &PKCS_ED25519)?;
        let certificate = CertificateParams::new([SERVER_NAME.to_owned()])?
            .self_signed(&key_pair)?
            .der()
            .clone();
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        let (roots, provider) = (Arc::new(roots), kalam_tls::provider());
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(vec![certificate.clone()], key.clone_key().into())?;
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&version::TLS13])?
            .with_client_cert_verifier(
                WebPkiClientVerifier::builder_with_provider(roots, provider).build()?,
            )
            .with_single_cert(vec![certificate], key.into())?;
        // All nodes have the same name, so a client would offer one node's tickets to another.
        server.send_tls13_tickets = 0;
        Ok(Self {
            connector: Arc::new(client).into(),
            acceptor: Arc::new(server).into(),
        })
    }

    pub async fn connect(&self, address: &str) -> io::Result<TlsStream> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let name = ServerName::try_from(SERVER_NAME).expect("the name is a valid DNS name");
        self.connector
            .connect(name, socket)
            .await
            .map(TlsStream::from)
            .map_err(explain)
    }

    pub async fn accept(&self, socket: TcpStream) -> io::Result<TlsStream> {
        socket.set_nodelay(true)?;
        let accepted =
            tokio::time::timeout(HANDSHAKE_WAIT_MAX, self.acceptor.accept(socket)).await?;
        accepted.map(TlsStream::from)
    }
}

/// Replaces a TLS error with its usual cause.
fn explain(error: io::Error) -> io::Error {
    match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidCertificate(_)) => {
            io::Error::other("it has a different cluster.secret")
        }
        Some(rustls::Error::InvalidMessage(_)) => {
            io::Error::other("this is not the cluster.listen port of a KalamDB node")
        }
        _ => error,
    }
}
