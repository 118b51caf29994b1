//! Bucket credentials and their encryption at rest: a nonce, followed by their JSON encrypted with AES-256-GCM.
//!
//! The storage's id and endpoint are the associated data. Changing the endpoint therefore makes decryption fail,
//! instead of sending the credentials to the new endpoint.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use kalam_model::{StorageDef, StorageKind, versioned_msgpack};
use serde::{Deserialize, Serialize};

use crate::error::Error;

/// The parsed CREDENTIALS of a bucket.
pub(crate) enum Credentials {
    S3(AccessKeys),
    Azure(AccountKey),
    Gcs(ServiceAccount),
}

/// The credentials for S3.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccessKeys {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: Option<String>,
}

/// The credentials for Azure.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccountKey {
    #[serde(alias = "account_key")]
    pub access_key: String,
}

/// The fields of a Google service account key that are passed to the client. The others are dropped, because they can
/// contain URLs.
#[derive(Serialize, Deserialize)]
pub(crate) struct ServiceAccount {
    private_key: String,
    private_key_id: String,
    client_email: String,
}

impl Credentials {
    /// Parses credentials. The error never quotes the input, which is secret.
    pub fn parse(kind: StorageKind, json: &[u8]) -> Result<Self, Error> {
        let (parsed, form) = match kind {
            StorageKind::Filesystem => {
                return Err(Error::definition(
                    "a filesystem storage does not take CREDENTIALS",
                ));
            }
            StorageKind::S3 => (
                serde_json::from_slice(json)
                    .ok()
                    .filter(AccessKeys::are_valid_in_headers)
                    .map(Self::S3),
                r#"{"access_key_id": "…", "secret_access_key": "…"}, optionally with "session_token""#,
            ),
            StorageKind::Azure => (
                serde_json::from_slice(json).ok().map(Self::Azure),
                r#"{"access_key": "…"}"#,
            ),
            StorageKind::Gcs => (
                serde_json::from_slice(json).ok().map(Self::Gcs),
                "the JSON key of a service account",
            ),
        };
        parsed.ok_or_else(|| Error::definition(format!("CREDENTIALS for {kind} must be {form}")))
    }
}

impl AccessKeys {
    fn are_valid_in_headers(&self) -> bool {
        let mut texts = self.session_token.iter().chain([&self.access_key_id]);
        texts.all(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()))
    }
}

pub(crate) fn seal(secret: &[u8], def: &StorageDef, json: &str) -> Result<Vec<u8>, Error> {
    encrypt(secret, &associated_data(def), json.as_bytes())
}

pub(crate) fn unseal(secret: &[u8], def: &StorageDef, sealed: &[u8]) -> Result<Credentials, Error> {
    let json = decrypt(secret, &associated_data(def), sealed).ok_or_else(|| Error::WrongKey {
        storage: def.id.clone(),
    })?;
    Credentials::parse(def.kind, &json)
}

pub(crate) fn encrypt(secret: &[u8], associated: &[u8], plain: &[u8]) -> Result<Vec<u8>, Error> {
    let (nonce, mut sealed) = (random::<NONCE_LEN>()?, plain.to_vec());
    key(secret)
        .seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(associated),
            &mut sealed,
        )
        .expect("a statement is shorter than 64 GB");
    Ok([&nonce[..], &sealed].concat())
}

pub(crate) fn decrypt(secret: &[u8], associated: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
    let (nonce, rest) = sealed.split_first_chunk()?;
    let mut rest = rest.to_vec();
    let plain = key(secret).open_in_place(
        Nonce::assume_unique_for_key(*nonce),
        Aad::from(associated),
        &mut rest,
    );
    Some(plain.ok()?.to_vec())
}

pub(crate) fn random<const BYTES: usize>() -> Result<[u8; BYTES], Error> {
    let mut bytes = [0; BYTES];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| Error::Random)?;
    Ok(bytes)
}

fn key(secret: &[u8]) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, digest(&SHA256, secret).as_ref());
    LessSafeKey::new(key.expect("the hash is as long as a key"))
}

fn associated_data(def: &StorageDef) -> Vec<u8> {
    versioned_msgpack::encode(&(&def.id, &def.config.endpoint))
}
