//! `kalam file download`: streams a file from the server. The file appears under its final name only after its hash has
//! been verified.

use std::io::Write as _;
use std::path::PathBuf;

use futures::TryStreamExt as _;
use kalam_link::{Client, FileDownload};
use sha2::{Digest as _, Sha256};
use tokio::signal::unix::{SignalKind, signal};

use super::{FileReference, ScopeArgs, parse_reference, print_status, progress_bar};
use crate::error::Error;
use crate::import_export::{ExportTarget, IfExists, Location, is_written_atomically};

/// Download a file and verify its SHA-256 hash
#[derive(clap::Args, Debug)]
pub struct DownloadArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// The file's id, or the value of its FILE column
    #[arg(value_name = "ID|VALUE", value_parser = parse_reference)]
    file: FileReference,
    /// Output file or directory, or - for standard output
    #[arg(long, short = 'o', value_name = "PATH", default_value = ".")]
    output: PathBuf,
    /// Replace the file that --output names
    #[arg(long)]
    force: bool,
}

pub async fn run(args: DownloadArgs, client: &Client) -> Result<(), Error> {
    let download = args.scope.files(client).download(&args.file.id).await?;
    let (location, if_exists) = choose_destination(&args, download.name.as_deref())?;
    let sha256 = args.file.sha256.or_else(|| download.sha256.clone());
    let saving = save(
        download,
        sha256.ok_or(Error::NoFileHash)?,
        &location,
        if_exists,
    );
    if !is_written_atomically(&location) {
        return saving.await;
    }
    // Dropping `saving` removes its temporary file, which the default signal handlers would leave behind.
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Terminal)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Terminal)?;
    tokio::select! {
        saved = saving => saved?,
        _ = interrupt.recv() => return Err(Error::Interrupted),
        _ = terminate.recv() => return Err(Error::Interrupted),
    }
    print_status(&format!("downloaded {location}"));
    Ok(())
}

fn choose_destination(
    args: &DownloadArgs,
    stored_name: Option<&str>,
) -> Result<(Location, IfExists), Error> {
    let location = Location::new(args.output.clone());
    let path = match &location {
        // `--force` does not apply, because the uploader would choose which file is replaced.
        Location::File(directory) if directory.is_dir() => {
            directory.join(stored_name.and_then(safe_name).unwrap_or(&args.file.id))
        }
        Location::File(path) if !args.force && is_written_atomically(&location) => path.clone(),
        _ => return Ok((location, IfExists::Replace)),
    };
    match path.symlink_metadata() {
        Ok(_) => Err(Error::FileExists { path }),
        Err(_) => Ok((Location::File(path), IfExists::Fail)),
    }
}

/// Reduces an untrusted name to one path component that is neither hidden, like `.bashrc`, nor looks like an option.
fn safe_name(name: &str) -> Option<&str> {
    let name = name
        .rsplit(['/', '\\'])
        .next()?
        .trim_start_matches(['.', '-']);
    (!name.is_empty() && !name.contains(char::is_control)).then_some(name)
}

async fn save(
    mut download: FileDownload,
    expected: String,
    location: &Location,
    if_exists: IfExists,
) -> Result<(), Error> {
    let mut target = ExportTarget::open(location)?;
    // The bar would overwrite a file that is printed to the terminal.
    let bar = is_written_atomically(location).then(|| progress_bar(download.size));
    let mut hash = Sha256::new();
    while let Some(chunk) = download.try_next().await? {
        hash.update(&chunk);
        target
            .write_all(&chunk)
            .map_err(|error| target.failed(error))?;
        if let Some(bar) = &bar {
            bar.inc(chunk.len() as u64);
        }
    }
    let actual = hex::encode(hash.finalize());
    if !actual.eq_ignore_ascii_case(&expected) {
        return Err(Error::FileHash { expected, actual });
    }
    Ok(target.close_with(if_exists)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_name_cannot_leave_the_directory_or_hide() {
        for name in ["a b", "../a b", "/x/a b", "..\\a b", ".a b", "--a b"] {
            assert_eq!(safe_name(name), Some("a b"), "{name}");
        }
        for name in ["", ".", "..", "a/", "a/..", "-", "a\nb", "a\0"] {
            assert_eq!(safe_name(name), None, "{name}");
        }
    }
}
