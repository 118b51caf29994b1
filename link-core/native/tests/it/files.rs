//! Tests uploads, downloads and links. The CLI's tests use them against a real server.

use futures::StreamExt as _;
use kalam_link::{Auth, Error, Json, json};

use crate::mock_server::Server;
use crate::{builder, client};

pub fn file_info() -> Json {
    json!({"id": "7", "sub": "f0001", "name": "a.txt", "size": 2, "mime": "text/plain", "sha256": "00"})
}

#[tokio::test]
async fn an_expired_token_is_renewed_before_the_content_is_sent() {
    let mut server = Server::start().await;
    let auth = Auth::basic("alice", "secret").with_token("old");
    let files = builder(&server).auth(auth).build().unwrap().files("a", "b");
    let upload = tokio::spawn(async move { files.upload("a.txt", &b"42"[..], None).await });
    server.request().await.fail(401, "TOKEN_EXPIRED");
    server.request().await.sign_in("new", "refresh");
    server.request().await.reply(200, &json!({"bytes_max": 2}));
    let request = server.request().await;
    assert_eq!(request.path, "/v1/files/a/b");
    assert_eq!(request.authorization, "Bearer new");
    assert_eq!(request.body, json!(42));
    request.reply(200, &file_info());
    assert_eq!(upload.await.unwrap().unwrap().id, "7");
}

#[tokio::test]
async fn an_oversized_file_is_not_sent() {
    let mut server = Server::start().await;
    let files = client(&server).files("a", "b");
    let upload = tokio::spawn(async move { files.upload("a", tokio::io::empty(), Some(3)).await });
    server.request().await.reply(200, &json!({"bytes_max": 2}));
    assert_eq!(
        upload.await.unwrap().unwrap_err().code(),
        Some("FILE_TOO_LARGE")
    );
    assert!(server.is_idle());
}

#[tokio::test]
async fn unreadable_content_is_not_reported_as_a_network_error() {
    let mut server = Server::start().await;
    let files = client(&server).files("a", "b");
    let directory = tokio::fs::File::open(".").await.unwrap();
    let upload = tokio::spawn(async move { files.upload("a", directory, None).await });
    server.request().await.reply(200, &json!({"bytes_max": 2}));
    assert!(matches!(
        upload.await.unwrap(),
        Err(Error::UploadContent(_))
    ));
}

#[tokio::test]
async fn a_truncated_download_ends_with_an_error() {
    let mut server = Server::start().await;
    let files = client(&server).files("a", "b");
    let download = tokio::spawn(async move { files.download("7").await });
    server
        .request()
        .await
        .stream("text/plain", &["half"], false);
    let items: Vec<_> = download.await.unwrap().unwrap().collect().await;
    assert!(matches!(items.last(), Some(Err(Error::BrokenOff { .. }))));
}

#[tokio::test]
async fn a_link_keeps_the_path_of_the_base_url() {
    let mut server = Server::start().await;
    server.url.push_str("/db");
    let files = client(&server).files("a", "b/c");
    let link = tokio::spawn(async move { files.link("7", None).await });
    let request = server.request().await;
    assert_eq!(request.path, "/db/v1/files/a/b%2Fc/f0001/7/link");
    request.reply(200, &json!({"url": "/v1/signed", "expires_at": ""}));
    assert_eq!(
        link.await.unwrap().unwrap().url,
        format!("{}/v1/signed", server.url)
    );
}
