//! `POST /v1/api/sql` with files.

use reqwest::Method;

use super::{FileClient, USER_TABLE, parsed, start, wait_for_stored};
use crate::harness::TestResponse;

const SQL: (&str, &str) = ("sql", "INSERT INTO docs VALUES (1, FILE('a'))");
const FILE: (&str, &str) = ("file:a", "one");

async fn post(client: &FileClient, parts: &[(&str, &str)]) -> TestResponse {
    let mut body = String::new();
    for (name, contents) in parts {
        let file_name = if *name == "file:unchosen" {
            "; filename=\"\""
        } else if name.starts_with("file:") {
            "; filename=\"%22café%22.txt\""
        } else {
            ""
        };
        body += &format!(
            "--edge\r\nContent-Disposition: form-data; name=\"{name}\"{file_name}\r\n\r\n{contents}\r\n"
        );
    }
    let request = client
        .request(Method::POST, "/v1/api/sql")
        .header("content-type", "multipart/form-data; boundary=edge");
    TestResponse::of(request.body(body + "--edge--\r\n")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_request_uploads_files_and_writes_their_rows() {
    let (node, ann, _) = start(USER_TABLE, &[("KALAMDB_LIMITS_BODY_BYTES_MAX", "4096")]).await;
    let (sql, large) = (
        r#"INSERT INTO docs VALUES ($1, FILE("a")), ($2, FILE('b')) RETURNING f"#,
        "x".repeat(3 << 20),
    );
    let response = post(
        &ann,
        &[
            ("sql", sql),
            ("params", "[1, 2]"),
            ("namespace_id", "default"),
            ("file:b", &large),
            FILE,
        ],
    )
    .await;
    assert_eq!(response.status, 200, "{}", response.text());
    assert_eq!(
        parsed(&response.json()["results"][0]["rows"][0][0])["name"],
        "\"café\".txt"
    );
    assert!(ann.contents().await == [b"one", large.as_bytes()]);

    let sql = "EXECUTE AS USER 'ann' (UPDATE docs SET f = FILE('a') WHERE id = ANY($1))";
    post(
        &FileClient::of(&node, "root").await,
        &[("sql", sql), ("params", "[[2, 3]]"), ("file:a", "two")],
    )
    .await;
    assert!(ann.contents().await == [b"one", b"two"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_writes_no_row_leaves_no_file() {
    let (node, ann, _) = start(USER_TABLE, &[("KALAMDB_FILES_BYTES_MAX", "5")]).await;
    let rows = |count| {
        format!(
            "INSERT INTO docs VALUES {}",
            Vec::from_iter((0..count).map(|n| format!("({n}, FILE('{n}'))"))).join(",")
        )
    };
    for (parts, code) in [
        (&[SQL, ("file:a", "123456")][..], "FILE_TOO_LARGE"),
        (&[("sql", &rows(21))], "TOO_MANY_FILES"),
        (&[("sql", &rows(2)), ("file:0", "")], "MISSING_FILE"),
        (&[SQL, FILE, ("file:b", "")], "EXTRA_FILE"),
        (
            &[
                ("sql", "INSERT INTO docs VALUES (1, FILE('unchosen'))"),
                ("file:unchosen", ""),
            ],
            "MISSING_FILE",
        ),
        (&[SQL, FILE, FILE], "EXTRA_FILE"),
        (&[FILE, SQL], "INVALID_INPUT"),
        (&[SQL, FILE, ("params", "[]")], "INVALID_INPUT"),
        (
            &[SQL, FILE, (&format!("file:{}", "x".repeat(1 << 20)), "")],
            "INVALID_INPUT",
        ),
        (&[("sql", "SELECT FILE('a')"), FILE], "INVALID_INPUT"),
        (
            &[("sql", "INSERT INTO docs VALUES ($1, FILE('a'))"), FILE],
            "INVALID_PARAMETER",
        ),
        (
            &[("sql", "INSERT INTO docs VALUES (NULL, FILE('a'))"), FILE],
            "CONSTRAINT_VIOLATION",
        ),
    ] {
        assert_eq!(post(&ann, parts).await.code(), code, "{:?}", parts[0]);
    }
    assert_eq!(
        post(&ann, &[("sql", "UPDATE docs SET f = FILE('a')"), FILE])
            .await
            .status,
        200
    );
    wait_for_stored(&node.data(), 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extended_file_name_takes_precedence() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let cases = [
        ("filename*=UTF-8''caf%C3%A9.png", Some("café.png")),
        (
            "filename=\"=?utf-8?B?w6k=?=\"; filename*=utf-8''%C3%A9",
            Some("é"),
        ),
        ("FILENAME*=ISO-8859-1'fr'%E9; filename=e", Some("é")),
        ("filename*=UTF-8''..%2Fa%0A%2522", Some("a%22")),
        (
            "filename=\"a; filename*=UTF-8''b\"",
            Some("a; filename*=UTF-8''b"),
        ),
        ("filename=e; filename*=KOI8-R''%E9", Some("e")),
        ("filename*=UTF-8''%E9", None),
    ];
    for (id, (parameters, expected)) in cases.into_iter().enumerate() {
        let part = "--edge\r\nContent-Disposition: form-data; name=";
        let body = format!(
            "{part}sql\r\n\r\nINSERT INTO docs VALUES ({id}, FILE('a')) RETURNING f\r\n\
            {part}\"file:a\"; {parameters}\r\n\r\none\r\n--edge--\r\n"
        );
        let request = ann
            .request(Method::POST, "/v1/api/sql")
            .header("content-type", "multipart/form-data; boundary=edge");
        let response = TestResponse::of(request.body(body)).await.json();
        match expected {
            Some(name) => assert_eq!(parsed(&response["results"][0]["rows"][0][0])["name"], name),
            None => assert_eq!(response["error"]["code"], "INVALID_INPUT"),
        }
    }
    node.stop().await;
}
