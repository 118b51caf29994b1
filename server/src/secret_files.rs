//! Private files in the data directory. Only their owner can read them, and secrets are written atomically.

use std::fs::{File, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

pub(crate) use kalam_backup::{JWT_SECRET, STORAGE_KEY};
use kalam_serving::config::Secret;

use crate::error::Error;

/// The file with the initial root password.
const ROOT_CREDENTIAL: &str = "root-credential";

/// The length of a generated secret, which equals the output size of SHA-256.
const SECRET_BYTES: usize = 32;

/// The length of a generated password: 128 bits.
const PASSWORD_BYTES: usize = 16;

/// Closes the existing directories with rows to other accounts. The data directory itself keeps its mode, because it can
/// be a mount point or have other uses.
pub fn make_rows_private(dir: &Path) {
    for path in [kalam_backup::DATABASE_DIR, kalam_backup::STORAGE_DIR].map(|name| dir.join(name)) {
        if let Ok(mode) = path.metadata().map(|found| found.permissions().mode())
            && mode & 0o077 != 0
            && let Err(error) =
                std::fs::set_permissions(&path, Permissions::from_mode(mode & 0o700))
        {
            // A mounted volume often belongs to root. The umask still protects every new file.
            tracing::warn!(path = %path.display(), %error, "other accounts can open this directory: ask its owner to restrict it");
        }
    }
}

/// Returns the configured secret, or else the one in `file`. A missing file is created with a random secret.
pub(crate) fn secret(
    configured: Option<&Secret>,
    dir: &Path,
    file: &str,
) -> Result<Vec<u8>, Error> {
    if let Some(secret) = existing(configured, dir, file)? {
        return Ok(secret);
    }
    let secret = random_hexadecimal::<SECRET_BYTES>()?;
    write_private(&dir.join(file), &secret)?;
    Ok(secret.into_bytes())
}

/// Returns the configured secret, or else the one in `file` if that file exists.
pub(crate) fn existing(
    configured: Option<&Secret>,
    dir: &Path,
    file: &str,
) -> Result<Option<Vec<u8>>, Error> {
    if let Some(secret) = configured {
        return Ok(Some(secret.expose().as_bytes().to_vec()));
    }
    let path = dir.join(file);
    match std::fs::read_to_string(&path) {
        Ok(text) if text.trim().len() >= SECRET_BYTES => Ok(Some(text.trim().as_bytes().to_vec())),
        Ok(_) => Err(Error::SecretTooShort { path }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::SecretFile { path, source }),
    }
}

/// Stores a secret that another node has handed over.
pub(crate) fn store(dir: &Path, file: &str, secret: &[u8]) -> Result<(), Error> {
    let (path, text) = (dir.join(file), String::from_utf8_lossy(secret));
    if text.trim() != text {
        let source = io::Error::other(
            "it cannot hold the cluster's secret, which starts or ends with white space: use the setting",
        );
        return Err(Error::SecretFile { path, source });
    }
    write_private(&path, &text)
}

/// Generates the initial root password and stores it in `dir`.
pub(crate) fn generate_root_password(dir: &Path) -> Result<(String, PathBuf), Error> {
    let password = random_hexadecimal::<PASSWORD_BYTES>()?;
    let path = dir.join(ROOT_CREDENTIAL);
    write_private(&path, &password)?;
    Ok((password, path))
}

fn random_hexadecimal<const BYTES: usize>() -> Result<String, Error> {
    let mut random = [0_u8; BYTES];
    getrandom::fill(&mut random).map_err(|_| Error::Random)?;
    Ok(hex::encode(random))
}

fn write_private(path: &Path, text: &str) -> Result<(), Error> {
    write_atomically(path, format!("{text}\n").as_bytes()).map_err(|source| Error::SecretFile {
        path: path.to_owned(),
        source,
    })
}

/// Writes a file that only its owner can read. A temporary file is synced and renamed, so that a crash never leaves a
/// partial file.
pub(crate) fn write_atomically(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp_path = path.with_extension("new");
    let _ = std::fs::remove_file(&temp_path);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&temp_path)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    std::fs::rename(&temp_path, path)?;
    path.parent()
        .map_or(Ok(()), |dir| File::open(dir)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn secrets_are_generated_once_and_are_private() {
        let dir = tempfile::tempdir().unwrap();
        let first = secret(None, dir.path(), JWT_SECRET).unwrap();
        assert_eq!(first.len(), 64);
        assert_eq!(secret(None, dir.path(), JWT_SECRET).unwrap(), first);
        assert_eq!(mode(&dir.path().join(JWT_SECRET)), 0o600);
        std::fs::write(dir.path().join(JWT_SECRET), "short\n").unwrap();
        assert!(matches!(
            secret(None, dir.path(), JWT_SECRET),
            Err(Error::SecretTooShort { .. })
        ));

        let (password, path) = generate_root_password(dir.path()).unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap().trim(), password);
        assert_eq!(mode(&path), 0o600);
    }
}
