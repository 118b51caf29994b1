//! Uploads, downloads and signed links for the files of `FILE` columns. Statements attach the files to rows.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use kalam_link_core::file::{FileInfo, FileLink, UploadLimits};
use kalam_link_core::http::Method;
use kalam_link_core::http::failover::Repeat;
use kalam_link_core::{ErrorCode, ServerError};
use percent_encoding::percent_decode_str;
use reqwest::header::{CONTENT_DISPOSITION, ETAG, HeaderName};
use reqwest::{Body, Url};
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::auth::{Token, Tokens};
use crate::error::Error;
use crate::http::{Http, request, send_with_token, url};
use crate::query_stream::QueryStream;
use crate::transport::{Reply, Streaming};

const CHUNK_BYTES: usize = 256 * 1024;

/// The files of one table, from [`Client::files`](crate::Client::files).
#[derive(Clone, Debug)]
#[must_use]
pub struct Files {
    pub(crate) http: Arc<Http>,
    pub(crate) tokens: Arc<Tokens>,
    pub(crate) namespace: String,
    pub(crate) table: String,
    pub(crate) user: Option<String>,
}

/// The bytes of a file, from [`Files::download`].
///
/// An error is the last item. A stream that ends without an error is complete.
#[derive(Debug)]
pub struct FileDownload {
    /// The name that the uploader chose. It is untrusted, so do not use it as a path.
    pub name: Option<String>,
    /// The size in bytes.
    pub size: Option<u64>,
    /// The SHA-256 hash in hexadecimal, as the server reports it. The stream does not verify it.
    pub sha256: Option<String>,
    chunks: QueryStream,
}

impl Files {
    /// Impersonates `user`, as `EXECUTE AS USER` does.
    pub fn on_behalf_of(mut self, user: impl Into<String>) -> Self {
        self.user = Some(user.into());
        self
    }

    /// Streams `content` to the server, and returns the value to write to a `FILE` column as a string of JSON.
    ///
    /// With a `size_hint` in bytes, an oversized file is rejected before any of it is sent. A failed upload is not
    /// retried, because `content` can be read only once.
    pub async fn upload(
        &self,
        name: &str,
        content: impl AsyncRead + Send + 'static,
        size_hint: Option<u64>,
    ) -> Result<FileInfo, Error> {
        // A server that rejects a request in the middle of its body may reset the connection, which hides the reason.
        // Asking first also renews the token and finds an available server.
        let preflight = self.send(Method::Get, &[], &[], None).await?;
        let bytes_max = preflight.json::<UploadLimits>()?.bytes_max;
        check_size(size_hint.unwrap_or(0), bytes_max)?;

        let body_error = Arc::new(OnceLock::new());
        let recorded = Arc::clone(&body_error);
        let chunks = read_chunks(content, bytes_max).inspect_err(move |error| {
            recorded.get_or_init(|| error.clone());
        });
        let (base, token) = (&preflight.address, self.tokens.current_or_fetch().await?);
        let url = self.url(base, &[], &[("name", name)]);
        let request = request(Method::Post, url, token.as_ref());
        let body = Body::wrap_stream(chunks);
        let reply = self.http.transport.upload(base, request, body).await;
        match body_error.get() {
            Some(error) => Err(error.clone()),
            None => reply?.json(),
        }
    }

    /// Starts to download the file with this id. The caller must be able to read the file's row.
    pub async fn download(&self, id: &str) -> Result<FileDownload, Error> {
        let (path, streaming) = ([FileInfo::SUB, id], Some(Streaming::File));
        let mut reply = self.send(Method::Get, &path, &[], streaming).await?;
        let Some(response) = reply.stream.take() else {
            return Err(reply.failure("the response is not a file"));
        };
        let header = |name: HeaderName| response.headers().get(name)?.to_str().ok();
        let idle_timeout = self.http.transport.timeouts.request;
        Ok(FileDownload {
            name: header(CONTENT_DISPOSITION).and_then(parse_file_name),
            size: response.content_length(),
            // A proxy may have marked the ETag as weak.
            sha256: header(ETAG)
                .map(|tag| tag.trim_start_matches("W/").trim_matches('"').to_owned()),
            chunks: QueryStream::new(reply.address, response, idle_timeout),
        })
    }

    /// Returns an absolute, signed URL that downloads the file without credentials. `None` selects the server's default
    /// lifetime.
    pub async fn link(&self, id: &str, expires_in: Option<Duration>) -> Result<FileLink, Error> {
        let seconds = expires_in.map(|lifetime| lifetime.as_secs().to_string());
        let query = seconds.as_deref().map(|seconds| ("expires_in", seconds));
        let path = [FileInfo::SUB, id, "link"];
        let reply = self
            .send(Method::Post, &path, query.as_slice(), None)
            .await?;
        let mut link: FileLink = reply.json()?;
        link.url = format!("{}/{}", reply.address, link.url.trim_start_matches('/'));
        Ok(link)
    }

    /// Sends a request that has no body and is safe to repeat.
    /// Copies a file whose row the caller can read, and returns a value for a `FILE` column of the target table. The
    /// contents stay on the server.
    pub async fn copy_to(&self, id: &str, namespace: &str, table: &str) -> Result<FileInfo, Error> {
        let query = [("to_namespace", namespace), ("to_table", table)];
        let path = [FileInfo::SUB, id, "copy"];
        self.send(Method::Post, &path, &query, None).await?.json()
    }

    async fn send(
        &self,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        streaming: Option<Streaming>,
    ) -> Result<Reply, Error> {
        let send_with = move |token: Option<Token>| {
            let build =
                move |base: &str| request(method, self.url(base, path, query), token.as_ref());
            self.http.transport.send(Repeat::Safe, streaming, build)
        };
        send_with_token(&self.tokens, send_with).await
    }

    fn url(&self, base: &str, path: &[&str], query: &[(&str, &str)]) -> Url {
        let path = [&["v1", "files", &self.namespace, &self.table], path].concat();
        let user = self.user.as_deref().map(|user| ("user_id", user));
        url(base, &path, query.iter().copied().chain(user))
    }
}

impl Stream for FileDownload {
    type Item = Result<Bytes, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.chunks.poll_next_unpin(context)
    }
}

/// Returns the error that the server would return for an oversized file.
fn check_size(size: u64, bytes_max: u64) -> Result<(), Error> {
    if size <= bytes_max {
        return Ok(());
    }
    let message = format!("the file is larger than the limit of {bytes_max} bytes");
    Err(Error::Server {
        error: ServerError::new(ErrorCode::FileTooLarge, message)
            .with_hint("the server setting `files.bytes_max` sets the limit"),
        completed: Vec::new(),
    })
}

fn read_chunks(
    content: impl AsyncRead + Send + 'static,
    bytes_max: u64,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + 'static {
    let start = (Box::pin(content), 0_u64);
    stream::try_unfold(start, move |(mut content, sent)| async move {
        let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
        let read = content.read_buf(&mut chunk).await;
        let length = read.map_err(|error| Error::UploadContent(Arc::new(error)))?;
        let sent = sent + length as u64;
        check_size(sent, bytes_max)?;
        Ok((length > 0).then(|| (chunk.freeze(), (content, sent))))
    })
}

/// Decodes the `filename*` parameter of a `Content-Disposition` header (RFC 8187).
fn parse_file_name(disposition: &str) -> Option<String> {
    let (_, encoded) = disposition.rsplit_once("filename*=UTF-8''")?;
    let name = percent_decode_str(encoded.split(';').next()?);
    name.decode_utf8().ok().map(String::from)
}
