//! Serves the Admin UI at `/ui`. The files of `ui/dist` are embedded in the binary, gzip-compressed.

use std::borrow::Cow;
use std::io::{self, Read as _};

use axum::Router;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{Html, IntoResponse as _, Response};
use axum::routing::get;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use rust_embed::{Embed, EmbeddedFile};

/// The embedded files of the built UI.
#[derive(Embed)]
#[folder = "../ui/dist"]
#[allow_missing = true]
struct UiAssets;

/// The Content Security Policy. It needs `wasm-unsafe-eval` because the core of `kalam-link` is WebAssembly.
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; connect-src 'self'; img-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The placeholder in the page for the CSP nonce, which the editor needs to add its style sheet.
const NONCE_PLACEHOLDER: &str = "STYLE_NONCE";

pub(crate) fn routes() -> Router {
    let serve =
        get(async |uri: Uri, headers: HeaderMap| respond(UiAssets::get, uri.path(), &headers));
    Router::new()
        .route("/ui", serve.clone())
        .route("/ui/", serve.clone())
        .route("/ui/{*path}", serve)
}

/// Serves an asset or, for any other path, the single-page app's `index.html`.
fn respond(files: fn(&str) -> Option<EmbeddedFile>, path: &str, headers: &HeaderMap) -> Response {
    let response = match path.strip_prefix("/ui/assets/") {
        None => page(files("index.html.gz")),
        Some(name) => match files(&format!("assets/{name}.gz")) {
            Some(file) => asset(name, file, headers),
            None => Ok(StatusCode::NOT_FOUND.into_response()),
        },
    };
    let response = response.map_err(|error| {
        tracing::error!(%error, "failed to serve an Admin UI file");
        StatusCode::INTERNAL_SERVER_ERROR
    });
    (
        [
            (X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (REFERRER_POLICY, "same-origin"),
        ],
        response,
    )
        .into_response()
}

fn page(file: Option<EmbeddedFile>) -> io::Result<Response> {
    let mut random = [0; 18];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    let nonce = STANDARD.encode(random);
    let html = match file {
        Some(file) => Cow::Owned(decompress(&file)?),
        None => Cow::Borrowed(include_str!("ui/not-built.html")),
    };
    let policy = format!("{POLICY}; style-src 'self' 'nonce-{nonce}'");
    Ok((
        [
            (CONTENT_SECURITY_POLICY, policy.as_str()),
            (CACHE_CONTROL, "no-store"),
        ],
        Html(html.replace(NONCE_PLACEHOLDER, &nonce)),
    )
        .into_response())
}

/// Serves an asset as immutable, because its name changes whenever its content does.
fn asset(name: &str, file: EmbeddedFile, request: &HeaderMap) -> io::Result<Response> {
    let content_type = match name.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let tag = format!(
        "W/\"{}\"",
        STANDARD.encode(&file.metadata.sha256_hash()[..12])
    );
    let headers = [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "public, max-age=31536000, immutable"),
        (VARY, "accept-encoding"),
        (ETAG, &tag),
    ];
    let lists = |header, wanted: &str| {
        request
            .get(header)
            .and_then(|list| list.to_str().ok())
            .is_some_and(|list| list.split(',').any(|item| item.trim() == wanted))
    };
    Ok(if lists(IF_NONE_MATCH, &tag) {
        (StatusCode::NOT_MODIFIED, headers).into_response()
    } else if lists(ACCEPT_ENCODING, "gzip") {
        (headers, [(CONTENT_ENCODING, "gzip")], file.data).into_response()
    } else {
        (headers, decompress(&file)?).into_response()
    })
}

fn decompress(file: &EmbeddedFile) -> io::Result<String> {
    let mut text = String::new();
    GzDecoder::new(&*file.data).read_to_string(&mut text)?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_server_without_the_ui_says_how_to_get_it() {
        let page = respond(|_| None, "/ui", &HeaderMap::new());
        assert_eq!(page.status(), StatusCode::OK);
        let body = axum::body::to_bytes(page.into_body(), usize::MAX)
            .await
            .unwrap();
        assert!(String::from_utf8_lossy(&body).contains("make ui"));
    }
}
