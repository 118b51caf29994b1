//! Tests `kalam file`, and FILE columns in the other commands.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};

use kalam_link::{FileInfo, json};

use crate::import_export_harness::{CommandOutput, Node};
use crate::test_server::Server;

const SCHEMA: &str =
    "CREATE NAMESPACE app; CREATE USER TABLE app.docs (id INT PRIMARY KEY, body FILE)";
const INSERT: &str = "INSERT INTO docs VALUES (1, $1)";
const NAME: &str = "résumé 100% a+b&c.txt";

async fn start(content: &[u8]) -> Node {
    let node = Node::start();
    node.rows(SCHEMA).await;
    fs::write(node.path(NAME), content).unwrap();
    node
}

fn file(node: &Node, command: &str, arguments: &[&str]) -> CommandOutput {
    node.run(&[&["file", command, "App.\"docs\""], arguments].concat())
}

#[track_caller]
fn assert_reports(output: CommandOutput, code: i32, message: &str) {
    assert_eq!(output.code, Some(code), "{output:?}");
    assert!(output.stderr.contains(message), "{output:?}");
}

#[tokio::test]
async fn uploaded_file_is_downloaded_unchanged() {
    for size in [0, 3_000_000] {
        let content = Vec::from_iter((0..251_u8).cycle().take(size));
        let node = start(&content).await;
        let sql = "INSERT INTO docs VALUES ($2, $1);";
        let value = file(&node, "upload", &[NAME, "-c", sql, "-p", "-7"])
            .ok()
            .stdout;
        let info: FileInfo = serde_json::from_str(&value).unwrap();
        assert_eq!((info.name.as_str(), info.size), (NAME, size as u64));
        assert_eq!(node.rows("SELECT id FROM app.docs").await, [[json!(-7)]]);
        fs::remove_file(node.path(NAME)).unwrap();
        file(&node, "download", &[&info.id]).ok();
        assert!(fs::read(node.path(NAME)).unwrap() == content);
    }
}

#[tokio::test]
async fn download_replaces_only_a_named_file_with_verified_content() {
    let node = start(b"new").await;
    let value = file(&node, "upload", &[NAME, "-c", INSERT]).ok().stdout;
    fs::write(node.path(NAME), "old").unwrap();
    assert_reports(
        file(&node, "download", &[&value, "--force"]),
        1,
        "already exists",
    );
    assert_reports(
        file(&node, "download", &[&value, "-o", NAME]),
        1,
        "already exists",
    );
    let wrong = value.replace("\"sha256\":\"", "\"sha256\":\"0");
    assert_reports(
        file(&node, "download", &[&wrong, "-o", NAME, "--force"]),
        1,
        "SHA-256",
    );
    assert_eq!(fs::read(node.path(NAME)).unwrap(), b"old");
    file(&node, "download", &[&value, "-o", NAME, "--force"]).ok();
    assert_eq!(fs::read(node.path(NAME)).unwrap(), b"new");
}

#[tokio::test]
async fn impersonated_user_owns_the_file_and_its_link() {
    let node = start(b"hello").await;
    node.rows("CREATE USER 'ann' WITH PASSWORD 'correct horse' ROLE user")
        .await;
    let value = file(&node, "upload", &[NAME, "-c", INSERT, "--as-user=ann"])
        .ok()
        .stdout;
    assert_reports(file(&node, "download", &[&value]), 1, "FILE_NOT_FOUND");
    let download = file(&node, "download", &[&value, "-o", "-", "--as-user=ann"]);
    assert_eq!(download.ok().stdout, "hello");

    let link = file(
        &node,
        "link",
        &[&value, "--expires-in=600", "--as-user=ann"],
    )
    .ok();
    let path = link.stdout.trim().strip_prefix(&node.server.url).unwrap();
    let host = node.server.url.strip_prefix("http://").unwrap();
    let mut socket = TcpStream::connect(host).unwrap();
    write!(socket, "GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").unwrap();
    let response = std::io::read_to_string(socket).unwrap();
    assert!(response.ends_with("\r\n\r\nhello"), "{response}");
}

#[tokio::test]
async fn mistakes_are_explained() {
    let node = start(b"hello").await;
    assert_reports(
        file(&node, "upload", &["missing"]),
        1,
        "cannot read missing",
    );
    assert_reports(file(&node, "upload", &["."]), 1, "is a directory");
    assert_reports(file(&node, "upload", &["-"]), 2, "--name");
    assert_reports(
        file(&node, "upload", &[NAME, "-c", "SELECT 1"]),
        2,
        "uses $1",
    );
    assert_reports(file(&node, "download", &["cat.png"]), 2, "numeric file id");
    assert_reports(node.run(&["file", "upload", "docs", NAME]), 2, "namespace");
    assert_reports(
        node.run(&["file", "upload", "app.none", NAME]),
        1,
        "TABLE_NOT_FOUND",
    );
    let upload = file(
        &node,
        "upload",
        &[NAME, "-c", "UPDATE docs SET body = $1 WHERE id = 9"],
    );
    assert_reports(
        file(&node, "download", &[&upload.stdout]),
        1,
        "FILE_NOT_FOUND",
    );
    assert_reports(upload, 1, "changed no rows");
}

#[test]
fn piped_upload_is_limited_in_size() {
    let server = Server::launch(vec![("KALAMDB_FILES_BYTES_MAX", "2000000".to_owned())]);
    server.out(&["-c", SCHEMA]);
    let arguments = ["file", "upload", "app.docs", "-", "--name", "a.txt"];
    let upload = |size| CommandOutput::from(server.run(&arguments, &"x".repeat(size)));
    assert!(upload(2_000_000).ok().stdout.contains("\"size\":2000000"));
    assert_reports(upload(2_000_001), 1, "FILE_TOO_LARGE");
}

/// Starts a download into `directory` from a mock server, which has sent half of the body `hi`.
fn start_download(directory: &Path) -> (Child, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("--url=http://{}", listener.local_addr().unwrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_kalam"));
    kalam_testkit::isolate(&mut command, directory);
    command.args(["file", "download", "a.b", "1", "--token=t", &url]);
    let mut child = command.current_dir(directory).spawn().unwrap();
    let (mut socket, _) = listener.accept().unwrap();
    assert!(socket.read(&mut [0; 4096]).unwrap() > 0);
    let response = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\
        Content-Disposition: inline; filename*=UTF-8''x%2Fa.txt\r\n\
        ETag: \"8f434346648f6b96df89dda901c5176b10a6d83961dd3c1ac88b59b2dc327aa4\"\r\n\r\nh";
    socket.write_all(response.as_bytes()).unwrap();
    while fs::read_dir(directory).unwrap().count() == 0 {
        assert_eq!(child.try_wait().unwrap(), None);
        std::thread::yield_now();
    }
    (child, socket)
}

#[test]
fn only_a_complete_and_intact_download_leaves_a_file() {
    for (rest, is_saved) in [("i", true), ("o", false), ("", false)] {
        let directory = tempfile::tempdir().unwrap();
        let (mut child, mut socket) = start_download(directory.path());
        socket.write_all(rest.as_bytes()).unwrap();
        drop(socket);
        assert_eq!(child.wait().unwrap().success(), is_saved);
        assert_eq!(directory.path().join("a.txt").exists(), is_saved);
        assert_eq!(
            fs::read_dir(&directory).unwrap().count(),
            usize::from(is_saved)
        );
    }
}

#[test]
fn interrupted_download_leaves_nothing() {
    for signal in [libc::SIGINT, libc::SIGTERM] {
        let directory = tempfile::tempdir().unwrap();
        let (mut child, _socket) = start_download(directory.path());
        // SAFETY: the call only sends a signal, and the child has not been reaped yet.
        assert_eq!(unsafe { libc::kill(child.id().cast_signed(), signal) }, 0);
        assert_eq!(child.wait().unwrap().code(), Some(130));
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }
}

#[test]
fn file_created_during_a_download_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let (mut child, mut socket) = start_download(directory.path());
    let path = directory.path().join("a.txt");
    fs::write(&path, "mine").unwrap();
    socket.write_all(b"i").unwrap();
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert_eq!(fs::read(path).unwrap(), b"mine");
}

#[tokio::test]
async fn new_uploads_can_be_imported_but_exported_values_cannot() {
    let node = start(b"hello").await;
    let value = file(&node, "upload", &[NAME]).ok().stdout;
    fs::write(
        node.path("new.json"),
        format!("[{{\"id\":1,\"body\":{value}}}]"),
    )
    .unwrap();
    node.run(&["import", "new.json", "--into", "app.docs"]).ok();
    node.rows("CREATE USER TABLE app.copies (id INT PRIMARY KEY, body FILE)")
        .await;
    for name in ["a.csv", "a.ndjson", "a.parquet"] {
        assert_reports(
            node.run(&["export", "app.docs", "-o", name]),
            0,
            "not their content",
        );
        let import = node.run(&["import", name, "--into", "app.copies"]);
        assert!(import.stderr.contains("1 rejected"), "{import:?}");
        assert_reports(import, 1, "accepts only new values");
    }
    node.run(&["import", "a.csv", "--into", "app.copies", "--columns", "id"])
        .ok();
    let created = node.run(&["import", "a.parquet", "--into", "app.created", "--create"]);
    assert_reports(created, 0, "\"body\" JSON");
}

#[tokio::test]
async fn other_commands_know_the_type() {
    let node = start(b"hello").await;
    let value = file(&node, "upload", &[NAME, "-c", INSERT]).ok().stdout;
    let check = |arguments: &[&str], part: &str| {
        let output = node.run(arguments).ok().stdout;
        assert!(output.contains(part), "{output}");
    };
    check(&["-At", "-c", "SELECT body FROM app.docs"], &value);
    check(&["dump", "--schema"], "body FILE");
    check(
        &["gen", "ts", "--namespace", "app"],
        "    sha256: string;\n  } | null;",
    );
}
