//! Validates storage definitions, without sending any request.

use std::path::{Component, Path, PathBuf};

use kalam_model::{BucketConfig, StorageDef, StorageKind};
use reqwest::Url;

use crate::address_guard::is_forbidden;
use crate::error::Error;
use crate::{file_names, storage_lease};

fn require(holds: bool, rule: &str) -> Result<(), Error> {
    if holds {
        Ok(())
    } else {
        Err(Error::definition(rule))
    }
}

/// Validates a filesystem storage. A storage deletes files that look like its own, so a new one needs a dedicated
/// directory.
pub(crate) fn check_filesystem(def: &StorageDef, local: Option<&Path>) -> Result<(), Error> {
    require(
        def.config == BucketConfig::default(),
        "a filesystem storage does not take REGION or CONFIG",
    )?;
    let path = Path::new(&def.base);
    require(
        path.is_absolute() && !path.components().any(|part| part == Component::ParentDir),
        "PATH must be an absolute path without `..`",
    )?;
    if def.revision > 1 {
        return Ok(());
    }
    require(
        local.is_none_or(|local| !resolved(path).starts_with(resolved(local))),
        "PATH must not be inside the storage `local`",
    )?;
    require(
        local
            .is_none_or(|local| !resolved(path).starts_with(resolved(&local.with_file_name("db")))),
        "PATH must not be inside `db`, which a restore replaces",
    )?;
    let is_empty = match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().all(|entry| {
            ["lost+found", ".lock", file_names::BACKUPS]
                .iter()
                .any(|name| entry.file_name() == *name)
        }),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => true,
        Err(error) => return Err(Error::definition(format!("PATH cannot be read: {error}"))),
    };
    require(
        is_empty || path.join(storage_lease::FILE).exists(),
        "PATH contains other files; use an empty or new directory",
    )
}

/// Checks that two storages do not overlap, because each would delete the other's files.
pub(crate) fn check_no_overlap(def: &StorageDef, other: &StorageDef) -> Result<(), Error> {
    let top = |def: &StorageDef| match def.kind {
        StorageKind::Filesystem => resolved(Path::new(&def.base)),
        _ => Path::new(&def.base).join(def.config.prefix.as_deref().unwrap_or_default()),
    };
    let server = |def: &StorageDef| {
        (
            def.kind,
            def.config.endpoint.clone(),
            def.config.account.clone(),
        )
    };
    let overlaps = server(def) == server(other)
        && (top(def).starts_with(top(other)) || top(other).starts_with(top(def)));
    require(
        !overlaps,
        &format!("its location overlaps with storage `{}`", other.id),
    )
}

/// Resolves symbolic links in the part of the path that exists.
fn resolved(path: &Path) -> PathBuf {
    let real = path.ancestors().find_map(|above| {
        Some(
            above
                .canonicalize()
                .ok()?
                .join(path.strip_prefix(above).ok()?),
        )
    });
    real.unwrap_or_else(|| path.to_owned())
}

/// Validates a bucket storage. The bucket name, region and account become parts of a URL, so their characters are
/// restricted.
pub(crate) fn check_bucket(def: &StorageDef) -> Result<(), Error> {
    let config = &def.config;
    let is_word = |text: &String, marks: &str| {
        text.starts_with(|c: char| c.is_ascii_alphanumeric())
            && text
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
    };
    require(
        is_word(&def.base, "-._"),
        "a bucket name may contain only letters, digits and - . _",
    )?;
    require(
        config
            .region
            .iter()
            .chain(&config.account)
            .all(|text| is_word(text, "-")),
        "region and account may contain only letters, digits and -",
    )?;
    require(
        config
            .prefix
            .as_ref()
            .is_none_or(|prefix| file_names::is_plain_path(&prefix.to_ascii_lowercase())),
        "the prefix must be a path of letters, digits and . _ - @ + =",
    )?;
    let has_trailing_dot = |prefix: &String| prefix.split('/').any(|name| name.ends_with('.'));
    require(
        def.kind != StorageKind::Azure
            || def.revision > 1
            || !config.prefix.as_ref().is_some_and(has_trailing_dot),
        "no part of the prefix may end with a dot, because Azure removes trailing dots",
    )?;
    require(
        def.kind == StorageKind::S3 || (config.region.is_none() && config.path_style.is_none()),
        "region and path_style apply only to s3",
    )?;
    require(
        (def.kind == StorageKind::Azure) == config.account.is_some(),
        r#"CONFIG '{"account": "…"}' is required for azure and not allowed for other types"#,
    )?;
    config
        .endpoint
        .as_ref()
        .map_or(Ok(()), |endpoint| check_endpoint(endpoint, config))
}

fn check_endpoint(endpoint: &str, config: &BucketConfig) -> Result<(), Error> {
    let is_plain = endpoint
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || ":/-._[]".contains(c));
    let has_scheme = endpoint.starts_with("https://") || endpoint.starts_with("http://");
    let url = Url::parse(endpoint).ok().filter(|_| is_plain && has_scheme);
    let url = url.ok_or_else(|| {
        Error::definition("endpoint must be a URL such as https://s3.example.com, without a user name or query string")
    })?;
    require(
        url.scheme() == "https" || config.allow_http == Some(true),
        r#"an endpoint without TLS needs "allow_http": true"#,
    )?;
    let Ok(address) = url
        .host_str()
        .unwrap_or_default()
        .trim_matches(['[', ']'])
        .parse()
    else {
        return Ok(());
    };
    require(
        !is_forbidden(address),
        "endpoint must not be a link-local or metadata address",
    )?;
    require(
        config.path_style != Some(false),
        "an endpoint that is an IP address needs path_style",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only validates strings, and opens no connection.
    #[test]
    fn an_endpoint_must_be_a_plain_url_outside_link_local_networks() {
        let check = |endpoint| check_endpoint(endpoint, &BucketConfig::default());
        for endpoint in [
            "https://s3.example.com",
            "https://127.0.0.1:9000/account",
            "https://[::1]",
        ] {
            check(endpoint).unwrap();
        }
        for endpoint in [
            "http://s3.example.com",
            "s3.example.com:9000",
            "https://user:password@s3.example.com",
            "https://s3.example.com?x",
            "https://169.254.0.1",
            "https://0xa9fe0001",
            "https://[::ffff:169.254.0.1]",
            "https://[fe80::1]",
        ] {
            assert!(check(endpoint).is_err(), "{endpoint}");
        }
    }
}
