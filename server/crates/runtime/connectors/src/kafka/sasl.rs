//! SASL authentication with PLAIN (RFC 4616) or SCRAM (RFC 5802). Like Kafka itself, it does not normalise passwords.

use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use super::connection::Connection;
use crate::error::Error;
use crate::options::Options;

/// Fewer iterations would help an impostor to guess the password. Kafka allows at most 16,384.
const ITERATIONS: RangeInclusive<u32> = 4_096..=65_536;

/// A mechanism with its credentials.
pub(super) struct Sasl {
    mechanism: Mechanism,
    user: String,
    password: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
}

impl Sasl {
    pub fn new(options: &mut Options) -> Result<Option<Self>, Error> {
        let mechanisms = [
            ("none", None),
            ("plain", Some(Mechanism::Plain)),
            ("scram-sha-256", Some(Mechanism::ScramSha256)),
            ("scram-sha-512", Some(Mechanism::ScramSha512)),
        ];
        match options.choice("SASL", &mechanisms)? {
            Some(mechanism) => Ok(Some(Self {
                mechanism,
                user: options.required("USER")?,
                password: options.required("PASSWORD")?,
            })),
            None if options.text("USER").is_some() => {
                Err(Error::option("SASL", "is required with USER"))
            }
            None => Ok(None),
        }
    }

    pub fn reveals_password(&self) -> bool {
        self.mechanism == Mechanism::Plain
    }

    pub async fn authenticate(&self, connection: &mut Connection) -> Result<(), Error> {
        let name = match self.mechanism {
            Mechanism::Plain => "PLAIN",
            Mechanism::ScramSha256 => "SCRAM-SHA-256",
            Mechanism::ScramSha512 => "SCRAM-SHA-512",
        };
        if connection
            .call(
                &SaslHandshakeRequest::default().with_mechanism(name.into()),
                1,
            )
            .await?
            .error_code
            != 0
        {
            return Err(connection.error(format!("it does not offer the SASL mechanism {name}")));
        }
        if self.mechanism == Mechanism::Plain {
            return exchange(connection, format!("\0{}\0{}", self.user, self.password))
                .await
                .map(drop);
        }
        let mut random = [0; 24];
        getrandom::fill(&mut random).map_err(|_| kalam_engine::Error::Random)?;
        let nonce = STANDARD.encode(random);
        let challenge = exchange(connection, format!("n,,{}", self.first_message(&nonce))).await?;
        let (proof, verifier) = self
            .prove(&nonce, &challenge)
            .ok_or_else(|| connection.error("its SCRAM challenge is invalid"))?;
        if exchange(connection, proof).await?.split(',').next() != Some(&verifier) {
            return Err(connection.error("it could not prove that it knows the password"));
        }
        Ok(())
    }

    fn first_message(&self, nonce: &str) -> String {
        format!(
            "n={},r={nonce}",
            self.user.replace('=', "=3D").replace(',', "=2C")
        )
    }

    /// Returns the client's final message, and the verifier with which the broker must respond.
    fn prove(&self, nonce: &str, challenge: &str) -> Option<(String, String)> {
        let mut attributes = challenge.split(',');
        let mut next = |name: &str| attributes.next()?.strip_prefix(name);
        let combined = next("r=").filter(|combined| combined.starts_with(nonce))?;
        let salt = STANDARD.decode(next("s=")?).ok()?;
        let iterations = next("i=")?
            .parse()
            .ok()
            .filter(|count| ITERATIONS.contains(count))
            .and_then(NonZeroU32::new)?;
        let (algorithm, derivation) = if self.mechanism == Mechanism::ScramSha512 {
            (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512)
        } else {
            (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256)
        };
        let sign =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(algorithm, key), text.as_bytes());

        let mut salted = vec![0; algorithm.digest_algorithm().output_len()];
        pbkdf2::derive(
            derivation,
            iterations,
            &salt,
            self.password.as_bytes(),
            &mut salted,
        );
        let unproven = format!("c=biws,r={combined}");
        let transcript = format!("{},{challenge},{unproven}", self.first_message(nonce));
        let client_key = sign(&salted, "Client Key");
        let signature = sign(
            digest::digest(algorithm.digest_algorithm(), client_key.as_ref()).as_ref(),
            &transcript,
        );
        let proof = Vec::from_iter(
            client_key
                .as_ref()
                .iter()
                .zip(signature.as_ref())
                .map(|(a, b)| a ^ b),
        );
        let verifier = sign(sign(&salted, "Server Key").as_ref(), &transcript);
        Some((
            format!("{unproven},p={}", STANDARD.encode(proof)),
            format!("v={}", STANDARD.encode(verifier)),
        ))
    }
}

async fn exchange(connection: &mut Connection, message: String) -> Result<String, Error> {
    let response = connection
        .call(
            &SaslAuthenticateRequest::default().with_auth_bytes(message.into()),
            0,
        )
        .await?;
    if response.error_code != 0 {
        return Err(connection.error("it rejected USER and PASSWORD"));
    }
    Ok(String::from_utf8_lossy(&response.auth_bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scram_matches_the_example_of_rfc_7677_and_rejects_weak_challenges() {
        let sasl = Sasl {
            mechanism: Mechanism::ScramSha256,
            user: "user".into(),
            password: "pencil".into(),
        };
        let nonce = "rOprNGfwEbeRWgbNEkqO";
        let challenge =
            format!("r={nonce}%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (proof, verifier) = sasl.prove(nonce, &challenge).unwrap();
        assert!(proof.ends_with("$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(verifier, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(sasl.prove("other", &challenge), None);
        assert_eq!(sasl.prove(nonce, &challenge.replace("4096", "1")), None);
    }
}
