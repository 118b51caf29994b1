//! A mock OIDC provider on loopback, with a discovery document, a replaceable key set and signed tokens. The private
//! keys in `mock_oidc_provider/` are used only by these tests.

use std::process::Command;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, get_current_timestamp};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::harness::TestNode;

pub const AUDIENCE: &str = "app";
pub const DISCOVERY: &str = "/.well-known/openid-configuration";
pub const KEYS: &str = "/keys";

/// A private key with its `kid`.
#[derive(Clone)]
pub struct Key {
    pub header: Header,
    private: EncodingKey,
}

impl Key {
    pub fn of(algorithm: Algorithm) -> Self {
        let private = match algorithm {
            Algorithm::EdDSA => return Self::numbered(0),
            Algorithm::ES256 => {
                EncodingKey::from_ec_der(include_bytes!("mock_oidc_provider/p-256.der"))
            }
            Algorithm::ES384 => {
                EncodingKey::from_ec_der(include_bytes!("mock_oidc_provider/p-384.der"))
            }
            _ => EncodingKey::from_rsa_der(include_bytes!("mock_oidc_provider/rsa-2048.der")),
        };
        Self::new(format!("{algorithm:?}"), algorithm, private)
    }

    /// Returns a deterministic Ed25519 key, different for each number.
    pub fn numbered(number: u8) -> Self {
        const PKCS8: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
        let private = EncodingKey::from_ed_der(&[PKCS8, &[number; 32]].concat());
        Self::new(format!("key-{number}"), Algorithm::EdDSA, private)
    }

    fn new(id: String, algorithm: Algorithm, private: EncodingKey) -> Self {
        let mut header = Header::new(algorithm);
        header.kid = Some(id);
        Self { header, private }
    }

    pub fn public(&self) -> Value {
        let mut jwk = json!(Jwk::from_encoding_key(&self.private, self.header.alg).unwrap());
        jwk["kid"] = json!(self.header.kid);
        jwk
    }

    pub fn sign(&self, claims: &Value) -> String {
        jsonwebtoken::encode(&self.header, claims, &self.private).unwrap()
    }
}

/// Returns the JWK of an RSA key with 1,024 bits, and a token that it has signed. jsonwebtoken cannot load such a key.
pub fn weak_key_and_token(claims: &Value) -> (Value, String) {
    let header = json!({"alg": "RS256", "kid": "weak"});
    let message = [&header, claims]
        .map(|part| BASE64.encode(part.to_string()))
        .join(".");
    let directory = crate::package_dir().join("tests/it/auth/mock_oidc_provider");
    let script = r#"printf %s "$0" | openssl dgst -sha256 -keyform DER -sign rsa-1024.der"#;
    let signed = Command::new("sh")
        .args(["-c", script, &message])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(signed.status.success(), "{signed:?}");
    // The modulus follows the version in the DER encoding of an RSAPrivateKey.
    let modulus = &include_bytes!("mock_oidc_provider/rsa-1024.der")[11..139];
    let jwk = json!({"kty": "RSA", "kid": "weak", "n": BASE64.encode(modulus), "e": "AQAB"});
    (jwk, format!("{message}.{}", BASE64.encode(signed.stdout)))
}

/// The mock's response for one path.
#[derive(Clone)]
pub enum Reply {
    Body(String),
    Failure,
    Redirect(String),
    Silence,
}

/// The configured responses, and the paths requested so far.
#[derive(Default)]
struct MockState {
    replies: Vec<(&'static str, Reply)>,
    requested_paths: Vec<String>,
}

/// A running mock provider. It stops when it is dropped.
pub struct Issuer {
    pub url: String,
    state: Arc<Mutex<MockState>>,
    task: JoinHandle<()>,
}

impl Drop for Issuer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Issuer {
    /// Starts a provider that publishes key number 0.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let state = Arc::default();
        let router = Router::new()
            .fallback(respond)
            .with_state(Arc::clone(&state));
        let task = tokio::spawn(async { axum::serve(listener, router).await.unwrap() });
        let issuer = Self { url, state, task };
        issuer.describe(&issuer.url, &issuer.at(KEYS));
        issuer.publish(&[Key::numbered(0).public()]);
        issuer
    }

    pub fn at(&self, path: &str) -> String {
        format!("{}{path}", self.url)
    }

    pub fn reply(&self, path: &'static str, reply: Reply) {
        self.state.lock().unwrap().replies.insert(0, (path, reply));
    }

    pub fn describe(&self, issuer: &str, keys: &str) {
        let document = json!({"issuer": issuer, "jwks_uri": keys});
        self.reply(DISCOVERY, Reply::Body(document.to_string()));
    }

    pub fn publish(&self, keys: &[Value]) {
        self.reply(KEYS, Reply::Body(json!({"keys": keys}).to_string()));
    }

    /// Returns how often the path was requested.
    pub fn request_count(&self, path: &str) -> usize {
        let site = self.state.lock().unwrap();
        site.requested_paths
            .iter()
            .filter(|requested| *requested == path)
            .count()
    }

    /// Returns this provider's entry for `oidc.providers`.
    pub fn setting(&self) -> Value {
        json!({"issuer": self.url, "audience": AUDIENCE})
    }

    pub fn identity(&self, subject: &str) -> Value {
        json!({"issuer": self.url, "subject": subject})
    }

    /// Returns the claims of a token that is issued now and valid for an hour.
    pub fn claims(&self, subject: &str) -> Value {
        let now = get_current_timestamp();
        json!({"iss": self.url, "sub": subject, "aud": AUDIENCE, "iat": now, "exp": now + 3_600})
    }

    pub fn token(&self, subject: &str) -> String {
        Key::numbered(0).sign(&self.claims(subject))
    }

    /// Starts a server that trusts this provider, with the account `ann` linked to the subject `42`.
    pub async fn node(&self, settings: &[(&str, &str)]) -> TestNode {
        let node = start_with_providers(&json!([self.setting()]), settings).await;
        let sql = format!("CREATE USER 'ann' WITH OAUTH '{}'", self.identity("42"));
        node.sql_ok("root", &sql).await;
        node
    }
}

pub async fn start_with_providers(providers: &Value, settings: &[(&str, &str)]) -> TestNode {
    let providers = providers.to_string();
    let all = [&[("KALAMDB_OIDC_PROVIDERS", providers.as_str())], settings].concat();
    TestNode::start_with(&all).await
}

async fn respond(State(site): State<Arc<Mutex<MockState>>>, request: Request) -> Response {
    let reply = {
        let (mut site, path) = (site.lock().unwrap(), request.uri().path());
        site.requested_paths.push(path.to_owned());
        let found = site.replies.iter().find(|(known, _)| *known == path);
        found.map(|(_, reply)| reply.clone())
    };
    match reply {
        Some(Reply::Body(text)) => text.into_response(),
        Some(Reply::Failure) => StatusCode::BAD_GATEWAY.into_response(),
        Some(Reply::Redirect(to)) => Redirect::temporary(&to).into_response(),
        Some(Reply::Silence) => std::future::pending().await,
        None => StatusCode::NOT_FOUND.into_response(),
    }
}
