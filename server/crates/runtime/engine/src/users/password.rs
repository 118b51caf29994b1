//! Password rules, Argon2id hashing on blocking threads, and the verification of imported bcrypt hashes.

use std::sync::Arc;

use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _};
use argon2::{Argon2, Params};
use kalam_model::UserId;
use kalam_model::user::is_bcrypt;
use kalam_state::Error;
use quick_cache::sync::Cache;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::client_network::ClientNetwork;
use super::hash_queue::HashQueue;

const CHARS_MIN: usize = 8;

/// The maximum password length. Longer passwords only add work.
const BYTES_MAX: usize = 1_024;

/// The number of cached successful verifications, for clients that send their password with every request.
const VERIFIED_CACHE_ENTRIES: usize = 4_096;

/// The length of a generated password, at about 5.9 bits per character.
const GENERATED_CHARS: usize = 24;

/// The passwords of at least eight characters that top every published list of common passwords.
const COMMON: [&str; 16] = [
    "password",
    "12345678",
    "123456789",
    "1234567890",
    "qwertyui",
    "qwertyuiop",
    "iloveyou",
    "sunshine",
    "princess",
    "football",
    "baseball",
    "trustno1",
    "superman",
    "starwars",
    "computer",
    "password1",
];

/// Rejects passwords that are trivial to guess.
pub(super) fn check(id: &UserId, password: &str) -> Result<(), Error> {
    let lower = password.to_lowercase();
    let mut characters = password.chars();
    let first = characters.next();
    let reason = if password.chars().count() < CHARS_MIN {
        "must have at least 8 characters"
    } else if is_too_long(password) {
        "must be at most 1,024 bytes long"
    } else if characters.all(|character| Some(character) == first) {
        "must not be a single repeated character"
    } else if lower == id.as_str().to_lowercase() {
        "must not be the user name"
    } else if COMMON.contains(&lower.as_str()) {
        "must not be one of the most common passwords"
    } else {
        return Ok(());
    };
    Err(Error::WeakPassword { reason })
}

/// Returns whether the password exceeds the maximum length, in which case no account can have it.
pub(super) const fn is_too_long(password: &str) -> bool {
    password.len() > BYTES_MAX
}

/// Generates a random password from letters and digits that are hard to confuse.
pub(super) fn generate() -> Result<String, Error> {
    const ALPHABET: &[u8] = b"ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz23456789";
    // Bytes at or above this value are discarded to avoid modulo bias.
    let unbiased_limit = 256 - 256 % ALPHABET.len();
    let mut password = String::with_capacity(GENERATED_CHARS);
    while password.len() < GENERATED_CHARS {
        let mut random = [0_u8; 32];
        getrandom::fill(&mut random).map_err(|_| Error::Random)?;
        let letters = random
            .iter()
            .map(|byte| usize::from(*byte))
            .filter(|byte| *byte < unbiased_limit);
        password.extend(
            letters
                .take(GENERATED_CHARS - password.len())
                .map(|byte| char::from(ALPHABET[byte % ALPHABET.len()])),
        );
    }
    Ok(password)
}

/// The password hasher and verifier.
pub(super) struct Passwords {
    queue: Arc<HashQueue>,
    /// The key of the digests in `verified`. It is generated at each start.
    key: [u8; 32],
    /// For each name, a keyed digest of the stored hash and the password that matched it. A password change invalidates
    /// the digest.
    verified: Cache<UserId, [u8; 32]>,
    /// A dummy hash that is verified for unknown names, so that they take as long as known ones.
    decoy: Arc<std::sync::OnceLock<String>>,
}

impl Passwords {
    pub(super) fn new(concurrent_hashes: usize) -> Result<Self, Error> {
        let mut key = [0_u8; 32];
        getrandom::fill(&mut key).map_err(|_| Error::Random)?;
        Ok(Self {
            queue: HashQueue::new(concurrent_hashes),
            key,
            verified: Cache::new(VERIFIED_CACHE_ENTRIES),
            decoy: Arc::default(),
        })
    }

    /// Hashes a password and returns the PHC string.
    pub(super) async fn hash(&self, password: String) -> Result<String, Error> {
        self.run(None, move || hash(&password)).await?
    }

    /// Works like [`hash`](Self::hash), in the queue of a client that need not be trusted.
    pub(super) async fn hash_for(
        &self,
        client: ClientNetwork,
        password: String,
    ) -> Result<String, Error> {
        self.run(Some(client), move || hash(&password)).await?
    }

    /// Returns whether the password matches the hash. Without a hash, returns false after the same amount of time.
    pub(super) async fn verify(
        &self,
        id: &UserId,
        hash: Option<String>,
        password: &str,
        from: ClientNetwork,
    ) -> Result<bool, Error> {
        let digest = hash.as_deref().map(|hash| self.digest(hash, password));
        if let (Some(digest), Some(known)) = (digest, self.verified.get(id))
            && bool::from(digest.ct_eq(&known))
        {
            return Ok(true);
        }
        let (password, decoy) = (password.to_owned(), Arc::clone(&self.decoy));
        let matches = self
            .run(Some(from), move || {
                verify(hash.as_deref(), &decoy, &password)
            })
            .await??;
        if let (true, Some(digest)) = (matches, digest) {
            self.verified.insert(id.clone(), digest);
        }
        Ok(matches)
    }

    pub(super) fn digest(&self, hash: &str, password: &str) -> [u8; 32] {
        let mut digest = Sha256::new();
        digest.update(self.key);
        digest.update(hash.len().to_be_bytes());
        digest.update(hash);
        digest.update(password);
        digest.finalize().into()
    }

    /// Waits for a hashing slot and runs `work` on a blocking thread. The slot is held until the work finishes, even if
    /// the caller stops waiting.
    async fn run<T: Send + 'static>(
        &self,
        client: Option<ClientNetwork>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let slot = self.queue.acquire(client).await?;
        let task = tokio::task::spawn_blocking(move || {
            let done = work();
            drop(slot);
            done
        });
        task.await.map_err(|error| Error::PasswordHash {
            reason: error.to_string(),
        })
    }
}

/// Returns the cost of a new hash. Tests create thousands of accounts, so a development build lets them lower the cost.
fn hash_cost() -> Params {
    #[cfg(debug_assertions)]
    if std::env::var_os("INSECURE_TEST_PASSWORD_HASHES").is_some_and(|value| value == "1") {
        return Params::new(Params::MIN_M_COST, 1, 1, None).expect("the minimum cost is valid");
    }
    Params::DEFAULT
}

fn hash(password: &str) -> Result<String, Error> {
    let hash = Argon2::from(hash_cost())
        .hash_password(password.as_bytes())
        .map_err(|error| Error::PasswordHash {
            reason: error.to_string(),
        })?;
    Ok(hash.to_string())
}

fn verify(
    stored: Option<&str>,
    decoy: &std::sync::OnceLock<String>,
    password: &str,
) -> Result<bool, Error> {
    let Some(stored) = stored else {
        if let Some(decoy) = decoy.get() {
            let _ = matches(decoy, password)?;
        } else {
            // Creating the dummy hash takes as long as verifying it would.
            let _ = decoy.set(hash("no account has this password")?);
        }
        return Ok(false);
    };
    matches(stored, password)
}

/// Rejects an imported hash that is malformed, or so costly that verifying it would stall other sign-ins.
pub(super) fn check_imported(hash: &str) -> Result<(), Error> {
    let cost = hash
        .parse::<bcrypt::HashParts>()
        .map(|parts| parts.get_cost());
    if is_bcrypt(hash) && cost.is_ok_and(|cost| (4..=14).contains(&cost)) {
        return Ok(());
    }
    Err(Error::WeakPassword {
        reason: "hash must be a bcrypt hash with a cost from 4 to 14",
    })
}

fn matches(stored: &str, password: &str) -> Result<bool, Error> {
    if is_bcrypt(stored) {
        return bcrypt::verify(password, stored).map_err(|error| Error::PasswordHash {
            reason: error.to_string(),
        });
    }
    let parsed = PasswordHash::new(stored).map_err(|error| Error::PasswordHash {
        reason: error.to_string(),
    })?;
    Ok(Argon2::default()
        .verify_password(password.as_bytes(), &parsed)
        .is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weak_passwords_are_rejected() {
        let alice = UserId::new("alice_in_chains").unwrap();
        for good in ["SecureKey123!", "correct horse", "ÄÖÜßäöüé"] {
            assert!(check(&alice, good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "short",
            "ÄÖÜ",
            "aaaaaaaaaa",
            "Alice_in_chains",
            "Password",
            "12345678",
            &"ab".repeat(600),
        ] {
            assert!(check(&alice, bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn generated_passwords_are_long_and_differ() {
        let (one, other) = (generate().unwrap(), generate().unwrap());
        assert_eq!(one.len(), GENERATED_CHARS);
        assert_ne!(one, other);
        assert!(check(&UserId::new("root").unwrap(), &one).is_ok());
    }

    #[tokio::test]
    async fn a_hash_accepts_its_password_only() {
        let passwords = Passwords::new(2).unwrap();
        let alice = UserId::new("alice").unwrap();
        let hash = passwords.hash("SecureKey123!".to_owned()).await.unwrap();
        assert!(hash.starts_with("$argon2id$"));
        let from = ClientNetwork::from(std::net::IpAddr::from([203, 0, 113, 7]));
        let verify = async |hash: Option<&String>, password| {
            passwords
                .verify(&alice, hash.cloned(), password, from)
                .await
                .unwrap()
        };
        for _ in 0..2 {
            assert!(verify(Some(&hash), "SecureKey123!").await);
            assert!(!verify(Some(&hash), "SecureKey123?").await);
            assert!(!verify(None, "SecureKey123!").await);
        }
        let newer = passwords.hash("SecureKey124!".to_owned()).await.unwrap();
        assert!(!verify(Some(&newer), "SecureKey123!").await);
    }
}
