//! The bytes and the headers of downloads.

use reqwest::Method;
use serde_json::json;

use super::{FileClient, INSERT, USER_TABLE, path_of, pattern, schema_in, start, stored};
use crate::backup::s3_server::S3Server;
use crate::harness::{ServerProcess, TestResponse, assert_no_violations};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn files_of_any_number_of_parts_return_unchanged_from_a_directory_and_a_bucket() {
    let bucket = S3Server::start().await;
    for (schema, part) in [
        (USER_TABLE, 512 << 10),
        (&schema_in("far", &bucket), 5 << 20),
    ] {
        let (node, ann, _) = start(schema, &[]).await;
        let files = [0, 1, part, 2 * part + 1].map(pattern);
        for (id, bytes) in (0..).zip(&files) {
            assert_eq!(ann.insert(id, bytes).await["size"], bytes.len());
        }
        assert!(ann.contents().await == files);
        node.stop().await;
    }
    assert_eq!(stored(&bucket.root()).len(), 4);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranges_and_conditions_follow_the_standard() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let path = path_of(&ann.insert(1, b"abc").await);
    let etag = "\"ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\"";
    for (headers, expected) in [
        (&[][..], (200, "abc", None)),
        (&[("range", "bytes=1-1")], (206, "b", Some("bytes 1-1/3"))),
        (&[("range", "bytes=1-")], (206, "bc", Some("bytes 1-2/3"))),
        (&[("range", "bytes=-9")], (206, "abc", Some("bytes 0-2/3"))),
        (
            &[
                ("range", "bytes=2-18446744073709551615"),
                ("if-range", etag),
            ],
            (206, "c", Some("bytes 2-2/3")),
        ),
        (&[("range", "bytes=3-")], (416, "", Some("bytes */3"))),
        (&[("range", "bytes=0-0,2-2")], (200, "abc", None)),
        (
            &[("range", "bytes=1-"), ("if-range", "\"other\"")],
            (200, "abc", None),
        ),
        (&[("if-none-match", etag)], (304, "", None)),
    ] {
        let request = headers
            .iter()
            .fold(ann.request(Method::GET, &path), |request, (name, value)| {
                request.header(*name, *value)
            });
        let response = TestResponse::of(request).await;
        assert_eq!(
            (
                response.status,
                response.text(),
                response.header("content-range")
            ),
            expected,
            "{headers:?}"
        );
        assert_eq!(response.header("etag"), Some(etag));
    }
    let head = TestResponse::of(ann.request(Method::HEAD, &path)).await;
    assert_eq!(head.header("content-length"), Some("3"));
    for path in [format!("{path}-any-name.html"), format!("/api{path}.txt")] {
        let response = ann.get(&path).await;
        assert_eq!(
            (response.text(), response.header("content-type")),
            ("abc", Some("text/plain; charset=utf-8"))
        );
    }
    std::fs::remove_file(&stored(&node.data())[0]).unwrap();
    assert_eq!(ann.get(&path).await.code(), "DATA_CORRUPT");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_file_is_a_violation_and_never_downloads_completely() {
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let small = path_of(&ann.insert(1, b"abc").await);
    let large = path_of(&ann.insert(2, &pattern(600 << 10)).await);
    assert_no_violations(&node.sql("root", "CHECK DATABASE").await);
    let files = stored(&node.data());
    for path in &files {
        let mut bytes = std::fs::read(path).unwrap();
        bytes[0] ^= 1;
        std::fs::write(path, bytes).unwrap();
    }
    assert_eq!(ann.get(&small).await.code(), "DATA_CORRUPT");
    let download = async { ann.request(Method::GET, &large).send().await?.bytes().await };
    assert!(download.await.is_err());
    let copy = ann.request(Method::POST, &format!("{large}/copy"));
    assert_eq!(TestResponse::of(copy).await.code(), "DATA_CORRUPT");

    std::fs::remove_file(&files[0]).unwrap();
    let response = node.sql_ok("root", "CHECK DATABASE").await;
    let rows = response["results"][0]["rows"].as_array().unwrap();
    assert_eq!(
        Vec::from_iter(rows.iter().map(|row| json!([row[2], row[4]]))),
        [json!(["file", "(id)=(1)"]), json!(["file", "(id)=(2)"])]
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_name_stays_text_and_never_selects_a_type_that_runs_scripts() {
    const BINARY: &str = "application/octet-stream";
    let (node, ann, _) = start(USER_TABLE, &[]).await;
    let cases = [
        (
            "page.html",
            "page.html",
            BINARY,
            "\"page.html\"; filename*=UTF-8''page.html",
        ),
        (
            "..%2F..%5Ca.svg",
            "a.svg",
            BINARY,
            "\"a.svg\"; filename*=UTF-8''a.svg",
        ),
        ("", "file", BINARY, "\"file\"; filename*=UTF-8''file"),
        (
            "%C3%A9%22%0D%0A;.JPG",
            "é\";.JPG",
            "image/jpeg",
            "\"___.JPG\"; filename*=UTF-8''%C3%A9%22%3B.JPG",
        ),
    ];
    for (id, (sent, name, mime, disposition)) in cases.into_iter().enumerate() {
        let file = ann.upload(sent, b"<script>alert(1)</script>").await;
        assert_eq!([&file["name"], &file["mime"]], [name, mime]);
        ann.run(INSERT, json!([id, file])).await;
        let response = ann.download(&file).await;
        let headers = [
            "content-type",
            "content-disposition",
            "x-content-type-options",
            "content-security-policy",
        ];
        assert_eq!(
            headers.map(|name| response.header(name).unwrap()),
            [
                mime,
                &format!("inline; filename={disposition}"),
                "nosniff",
                "sandbox"
            ]
        );
    }
    assert_eq!(
        ann.try_upload(&format!("name={}", "a".repeat(256)), b"")
            .await
            .code(),
        "INVALID_INPUT"
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn memory_does_not_depend_on_the_size_of_a_file() {
    let server = ServerProcess::start(&[("KALAMDB_FILES_BYTES_MAX", "1073741824")]).await;
    let root = FileClient(server.session());
    root.sql(USER_TABLE).await;
    let peak_kib = || -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:"))
            .unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    };
    let (before, bytes) = (peak_kib(), pattern(200 << 20));
    assert!(root.download(&root.insert(1, &bytes).await).await.bytes == bytes);
    assert!(
        peak_kib() < before + 48_000,
        "{before} KiB, then {}",
        peak_kib()
    );
}
