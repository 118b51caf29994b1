//! Parses the public keys of a JSON Web Key Set (RFC 7517) and verifies signatures with them.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD_INDIFFERENT as BASE64;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, crypto};
use serde::Deserialize;
use serde_json::Value as Json;

use super::token::SignedToken;

/// Minimum size of an RSA modulus: 2,048 bits.
const RSA_BYTES_MIN: usize = 256;

/// The first byte of an uncompressed elliptic curve point (SEC 1).
const UNCOMPRESSED: u8 = 4;

/// A public key for verifying signatures.
pub(super) struct Key {
    id: Option<String>,
    /// The algorithms of the key's type, or only the one that its `alg` field names.
    algorithms: Vec<Algorithm>,
    public: DecodingKey,
}

/// A JSON Web Key as the provider publishes it.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<Algorithm>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    key_ops: Option<Vec<String>>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl Key {
    /// Parses a key. Returns `None` for weak keys, unsupported key types and keys that are not meant for signatures.
    pub(super) fn read(jwk: &Json) -> Option<Self> {
        let jwk = Jwk::deserialize(jwk).ok()?;
        let verifies = |operations: &Vec<String>| operations.iter().any(|one| one == "verify");
        if jwk.purpose.as_ref().is_some_and(|purpose| purpose != "sig")
            || !jwk.key_ops.as_ref().is_none_or(verifies)
        {
            return None;
        }
        let (public, fitting) = jwk.public()?;
        let mut algorithms = fitting.to_vec();
        algorithms.retain(|algorithm| jwk.alg.is_none_or(|named| named == *algorithm));
        (!algorithms.is_empty()).then_some(Self {
            id: jwk.kid,
            algorithms,
            public,
        })
    }

    /// Returns whether this key signed the token. A token without `kid` may match any key.
    pub(super) fn verifies(&self, signed: &SignedToken<'_>) -> bool {
        let message = signed.message.as_bytes();
        (signed.key_id.is_none() || signed.key_id == self.id)
            && self.algorithms.contains(&signed.algorithm)
            && crypto::verify(signed.signature, message, &self.public, signed.algorithm)
                .unwrap_or(false)
    }
}

impl Jwk {
    /// Returns the public key and the algorithms that its type supports.
    fn public(&self) -> Option<(DecodingKey, &'static [Algorithm])> {
        match (self.kty.as_str(), self.crv.as_deref()) {
            ("RSA", _) => {
                let modulus = unsigned_integer(self.n.as_deref())?;
                let exponent = unsigned_integer(self.e.as_deref())?;
                let public = DecodingKey::from_rsa_raw_components(&modulus, &exponent);
                (modulus.len() >= RSA_BYTES_MIN)
                    .then_some((public, AlgorithmFamily::Rsa.algorithms()))
            }
            ("EC", Some("P-256")) => Some((self.point(32)?, &[Algorithm::ES256])),
            ("EC", Some("P-384")) => Some((self.point(48)?, &[Algorithm::ES384])),
            ("OKP", Some("Ed25519")) => {
                let x = coordinate(self.x.as_deref(), 32)?;
                Some((DecodingKey::from_ed_der(&x), &[Algorithm::EdDSA]))
            }
            _ => None,
        }
    }

    /// Returns the key for a point on a curve whose coordinates are `bytes` long.
    fn point(&self, bytes: usize) -> Option<DecodingKey> {
        let x = coordinate(self.x.as_deref(), bytes)?;
        let y = coordinate(self.y.as_deref(), bytes)?;
        Some(DecodingKey::from_ec_der(
            &[vec![UNCOMPRESSED], x, y].concat(),
        ))
    }
}

fn coordinate(text: Option<&str>, bytes: usize) -> Option<Vec<u8>> {
    decoded(text).filter(|coordinate| coordinate.len() == bytes)
}

/// Removes leading zeros, which some providers publish and the verifier rejects.
fn unsigned_integer(text: Option<&str>) -> Option<Vec<u8>> {
    Some(
        decoded(text)?
            .into_iter()
            .skip_while(|byte| *byte == 0)
            .collect(),
    )
}

fn decoded(text: Option<&str>) -> Option<Vec<u8>> {
    BASE64.decode(text?).ok()
}
