//! `kalam file`: uploads, downloads and links to the files of FILE columns. This module has the arguments that the
//! subcommands share, and `kalam file link`.

mod download;
mod upload;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressFinish};
use kalam_link::{Client, FileInfo, Files};

use crate::error::Error;
use crate::import_export::{bar, table_name};
use crate::output::escape_for_terminal;

const EXAMPLES: &str = "\
Examples:
  kalam file upload chat.photos cat.png -c 'INSERT INTO photos (id, image) VALUES (1, $1)'
  kalam file download chat.photos 394817265012736000 -o copy.png
  kalam file link chat.photos 394817265012736000 --expires-in 600";

/// Upload, download or link to the file of a FILE column
#[derive(clap::Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    Upload(upload::UploadArgs),
    Download(download::DownloadArgs),
    Link(LinkArgs),
}

/// Print a signed URL that downloads a file without credentials
#[derive(clap::Args, Debug)]
struct LinkArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// The file's id, or the value of its FILE column
    #[arg(value_name = "ID|VALUE", value_parser = parse_reference)]
    file: FileReference,
    /// Lifetime of the URL [default: set by the server]
    #[arg(long, value_name = "SECONDS")]
    expires_in: Option<u64>,
}

/// The table and the user that a file belongs to.
#[derive(clap::Args, Debug)]
struct ScopeArgs {
    /// Table with a FILE column
    #[arg(value_name = "NS.TABLE", value_parser = parse_table)]
    table: TableName,
    /// Impersonate a user, as EXECUTE AS USER does
    #[arg(long, value_name = "NAME")]
    as_user: Option<String>,
}

/// A qualified table name as the catalog stores it, without quotes.
#[derive(Clone, Debug)]
struct TableName {
    namespace: String,
    name: String,
}

/// A file's id, with its hash if the whole value was given.
#[derive(Clone, Debug)]
struct FileReference {
    id: String,
    sha256: Option<String>,
}

pub async fn run(args: Args, client: &Client) -> Result<ExitCode, Error> {
    match args.command {
        Command::Upload(args) => upload::run(args, client).await?,
        Command::Download(args) => download::run(args, client).await?,
        Command::Link(args) => print_link(args, client).await?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn print_link(args: LinkArgs, client: &Client) -> Result<(), Error> {
    let files = args.scope.files(client);
    let lifetime = args.expires_in.map(Duration::from_secs);
    let link = files.link(&args.file.id, lifetime).await?;
    writeln!(io::stdout(), "{}", escape_for_terminal(link.url)).map_err(Error::Output)?;
    print_status(&format!("expires at {}", link.expires_at));
    Ok(())
}

impl ScopeArgs {
    fn files(&self, client: &Client) -> Files {
        let files = client.files(&self.table.namespace, &self.table.name);
        match &self.as_user {
            Some(user) => files.on_behalf_of(user),
            None => files,
        }
    }
}

fn parse_table(text: &str) -> Result<TableName, String> {
    let qualified = table_name(None, text).map_err(|error| error.to_string())?;
    let (namespace, name) = qualified
        .split_once('.')
        .ok_or("include the namespace, as in `chat.photos`")?;
    let fold = |part: &str| match part.starts_with('"') {
        true => part.trim_matches('"').to_owned(),
        false => part.to_ascii_lowercase(),
    };
    Ok(TableName {
        namespace: fold(namespace),
        name: fold(name),
    })
}

fn parse_reference(text: &str) -> Result<FileReference, &'static str> {
    let (id, sha256) = match serde_json::from_str::<FileInfo>(text) {
        Ok(info) => (info.id, Some(info.sha256)),
        Err(_) => (text.trim().to_owned(), None),
    };
    match id.parse::<u64>() {
        Ok(_) => Ok(FileReference { id, sha256 }),
        Err(_) => Err("expected a numeric file id, or the JSON value of a FILE column"),
    }
}

/// Returns a progress bar that erases itself when it is dropped.
fn progress_bar(size: Option<u64>) -> ProgressBar {
    bar(size, "bytes").with_finish(ProgressFinish::AndClear)
}

/// Prints to standard error, so that standard output has only the result.
fn print_status(text: &str) {
    let _ = writeln!(io::stderr(), "{}", escape_for_terminal(text));
}
