//! `kalam file upload`: streams a file to the server, and optionally writes its value to a row.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};

use indicatif::ProgressBar;
use kalam_link::core::quote;
use kalam_link::core::statements::{enclosable, parameter_number, pieces};
use kalam_link::{Client, Json, SqlRequest, Transport};
use tokio::io::{AsyncRead, ReadBuf};

use super::{ScopeArgs, print_status, progress_bar};
use crate::error::Error;
use crate::run_sql::parameter;

/// Upload a file and print the value to write to a FILE column
#[derive(clap::Args, Debug)]
pub struct UploadArgs {
    #[command(flatten)]
    scope: ScopeArgs,
    /// File to upload, or - for standard input
    #[arg(value_name = "FILE")]
    path: PathBuf,
    /// File name to store; required for standard input [default: the name of FILE]
    #[arg(long, value_name = "NAME", required_if_eq("path", "-"))]
    name: Option<String>,
    /// INSERT or UPDATE to run after the upload, with the value as $1
    #[arg(long, short = 'c', value_name = "SQL", value_parser = parse_statement)]
    command: Option<String>,
    /// Value for $2, $3, … in order; parsed as JSON if possible, otherwise a string
    #[arg(long = "param", short = 'p', value_name = "VALUE")]
    #[arg(requires = "command", allow_hyphen_values = true)]
    params: Vec<String>,
}

pub async fn run(args: UploadArgs, client: &Client) -> Result<(), Error> {
    let (reader, size) = open(&args.path).await.map_err(Error::reading(&args.path))?;
    let own_name = args.path.file_name().unwrap_or_default().to_string_lossy();
    let name = args.name.as_deref().unwrap_or(&own_name);
    let bar = progress_bar(size);
    let content = ProgressReader(reader, bar.clone());
    let uploaded = args.scope.files(client).upload(name, content, size).await;
    bar.finish_and_clear();
    let value = serde_json::to_string(&uploaded?).expect("strings and numbers are valid JSON");
    // Print first, so that a failed statement can be repeated without another upload.
    let printed = writeln!(io::stdout(), "{value}").map_err(Error::Output);
    match &args.command {
        Some(statement) => attach(statement, value, &args, client).await?,
        None => print_status("note: the file is deleted unless you write this value to a row"),
    }
    printed
}

fn parse_statement(text: &str) -> Result<String, &'static str> {
    enclosable(text)
        .filter(|sql| pieces(sql).any(|(_, piece)| parameter_number(piece) == Some(1)))
        .map(str::to_owned)
        .ok_or(
            "expected one statement that uses $1; single quotes stop the shell from expanding $1",
        )
}

type Reader = Pin<Box<dyn AsyncRead + Send>>;

/// Opens the input, and returns its size if it is a regular file.
async fn open(path: &Path) -> io::Result<(Reader, Option<u64>)> {
    if path == Path::new("-") {
        return Ok((Box::pin(tokio::io::stdin()), None));
    }
    let file = tokio::fs::File::open(path).await?;
    let metadata = file.metadata().await?;
    if metadata.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    Ok((Box::pin(file), metadata.is_file().then_some(metadata.len())))
}

/// Runs the statement as the uploader, because no other user may write the value.
async fn attach(
    statement: &str,
    value: String,
    args: &UploadArgs,
    client: &Client,
) -> Result<(), Error> {
    let mut params = vec![Json::String(value)];
    params.extend(args.params.iter().map(|text| parameter(text)));
    let sql = match &args.scope.as_user {
        // The line break ends a trailing comment.
        Some(user) => format!("EXECUTE AS USER {} ({statement}\n)", quote::literal(user)),
        None => statement.to_owned(),
    };
    let request = SqlRequest {
        sql,
        params: Some(params),
        namespace_id: Some(args.scope.table.namespace.clone()),
        ..SqlRequest::default()
    };
    let response = client.request(request, Transport::Http).await?;
    if response.results.iter().all(|result| result.row_count == 0) {
        return Err(Error::FileNotAttached);
    }
    Ok(())
}

/// A reader that advances a progress bar.
struct ProgressReader(Reader, ProgressBar);

impl AsyncRead for ProgressReader {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let poll = self.0.as_mut().poll_read(context, buffer);
        self.1.inc((buffer.filled().len() - before) as u64);
        poll
    }
}
