//! Startup of the real binary: its arguments, its configuration and its startup errors.

use std::fs::Permissions;
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use kalam_testkit::{Log, Process};
use serde_json::json;
use tempfile::TempDir;

use crate::harness::{ROOT_PASSWORD, ServerProcess, TestNode, TestResponse, client, poll_pause};

fn server_command(dir: &Path) -> Command {
    let mut command = crate::harness::server_command(dir);
    command
        .current_dir(dir)
        .env("KALAMDB_ROOT_PASSWORD", ROOT_PASSWORD)
        .stdin(Stdio::null());
    command
}

fn temp_dir() -> TempDir {
    tempfile::tempdir().unwrap()
}

/// Runs the binary until it exits.
fn run(dir: &Path, arguments: &[&str]) -> Output {
    server_command(dir).args(arguments).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Asserts that the binary failed, printed nothing to standard output, and reported these reasons.
fn check_failure(output: &Output, reasons: &[&str]) {
    let printed = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{printed}");
    assert!(output.stdout.is_empty(), "{}", text(&output.stdout));
    let last = printed
        .lines()
        .find(|line| line.starts_with("error: "))
        .unwrap_or_else(|| panic!("no error: {printed}"));
    assert!(!last.contains("panicked"));
    for reason in reasons {
        assert!(printed.contains(reason), "no `{reason}` in: {printed}");
    }
}

#[test]
fn a_port_in_use_is_reported_and_no_data_is_touched() {
    let dir = temp_dir();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let output = run(dir.path(), &["--port", &port, "--data-dir", "data"]);
    check_failure(&output, &["cannot listen on", &format!("127.0.0.1:{port}")]);
    assert!(!dir.path().join("data").exists());
}

#[test]
fn an_unusable_address_is_reported() {
    let dir = temp_dir();
    let output = run(dir.path(), &["--host", "192.0.2.1", "--port", "0"]);
    check_failure(&output, &["cannot listen on 192.0.2.1:0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_in_use_is_reported_and_left_untouched() {
    let node = TestNode::start().await;
    let data = node.data().to_str().unwrap().to_owned();
    let output = tokio::task::spawn_blocking(move || {
        let dir = temp_dir();
        (run(dir.path(), &["--port", "0", "--data-dir", &data]), data)
    });
    let (output, data) = output.await.unwrap();
    check_failure(&output, &["in use", &data]);
    node.sql_ok("root", "CREATE NAMESPACE still_there").await;
    node.stop().await;
}

#[test]
fn a_data_directory_that_cannot_be_created_is_reported() {
    let dir = temp_dir();
    std::fs::write(dir.path().join("file"), "").unwrap();
    let output = run(dir.path(), &["--port", "0", "--data-dir", "file/data"]);
    check_failure(&output, &["cannot use the data directory file/data"]);
}

#[test]
fn an_unreadable_configuration_is_reported() {
    let dir = temp_dir();
    let write =
        |name: &str, content: &[u8]| std::fs::write(dir.path().join(name), content).unwrap();
    write("binary.toml", &[0xff, 0xfe]);
    write("broken.toml", b"[server]\nport = \n");
    write("unknown.toml", b"[server]\nprot = 1\n");
    write("section.toml", b"[sever]\nport = 1\n");
    write("type.toml", b"[server]\nport = 'many'\n");
    write("value.toml", b"[node]\nnumber = 1024\n");
    for (file, reasons) in [
        ("missing.toml", &["missing.toml"][..]),
        (".", &["cannot read the configuration file"]),
        ("binary.toml", &["binary.toml"]),
        ("broken.toml", &["broken.toml", "line 2"]),
        (
            "unknown.toml",
            &["unknown.toml", "line 2", "`prot`", "`port`"],
        ),
        ("section.toml", &["section.toml", "line 1", "`sever`"]),
        ("type.toml", &["type.toml", "line 2"]),
        ("value.toml", &["node.number", "must be below 1024"]),
    ] {
        for also in [&[][..], &["--check-config"], &["--print-config"]] {
            let output = run(dir.path(), &[&["--config", file], also].concat());
            check_failure(&output, reasons);
        }
    }
    assert!(!dir.path().join("data").exists());
}

#[test]
fn an_invalid_environment_variable_is_reported() {
    let dir = temp_dir();
    for (name, value) in [
        ("KALAMDB_SERVER_PORT", "70000"),
        ("KALAMDB_DURABILITY", "sometimes"),
        ("KALAMDB_LOG_LEVEL", "loud"),
    ] {
        let output = server_command(dir.path())
            .env(name, value)
            .arg("--check-config")
            .output()
            .unwrap();
        check_failure(&output, &[name, value]);
    }
    let output = server_command(dir.path())
        .env("KALAMDB_JWT_SECRET", "too-short-a-secret")
        .output()
        .unwrap();
    check_failure(&output, &["jwt.secret", "at least 32 bytes"]);
    assert!(
        !text(&output.stderr).contains("too-short-a-secret"),
        "a secret is not shown"
    );
}

#[test]
fn a_weak_initial_password_is_rejected() {
    let dir = temp_dir();
    let mut command = server_command(dir.path());
    let output = command
        .env("KALAMDB_ROOT_PASSWORD", "short")
        .args(["--port", "0"])
        .output()
        .unwrap();
    check_failure(
        &output,
        &["the initial root password", "at least 8 characters"],
    );
}

#[test]
fn unknown_arguments_are_rejected() {
    let dir = temp_dir();
    let output = run(dir.path(), &["--prot", "1"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("--prot"));
    let version = run(dir.path(), &["--version"]);
    assert_eq!(
        text(&version.stdout).trim(),
        format!("kalamdb-server {}", env!("CARGO_PKG_VERSION"))
    );
}

#[test]
fn the_cache_budget_is_divided_among_the_caches_whose_size_is_not_set() {
    let dir = temp_dir();
    let print = |budget: u64| {
        let file = format!(
            "[storage]\ncache_bytes = {budget}\nvector_cache_bytes = 1000\n[limits]\nmemory_bytes = 1073741824"
        );
        std::fs::write(dir.path().join("server.toml"), file).unwrap();
        let arguments = ["--config", "server.toml", "--print-config"];
        let mut command = server_command(dir.path());
        command
            .env_remove("KALAMDB_LIMITS_RESULT_CACHE_BYTES")
            .args(arguments)
            .output()
            .unwrap()
    };
    let printed = text(&print(4_800_001_000).stdout);
    for line in [
        "block_cache_bytes = 1600000000  # cache budget",
        "row_cache_bytes = 1600000000  # cache budget",
        "vector_cache_bytes = 1000  # file",
        "segment_cache_bytes = 1500000000  # cache budget",
        "result_cache_bytes = 100000000  # cache budget",
    ] {
        assert!(printed.contains(line), "no `{line}` in:\n{printed}");
    }
    let rejected = print(999);
    assert!(!rejected.status.success() && text(&rejected.stderr).contains("storage.cache_bytes"));
}

#[test]
fn a_valid_configuration_is_checked_and_printed_without_a_start() {
    let dir = temp_dir();
    let file = "durability = 'relaxed:50ms'\n[log]\nlevel = 'warn'\n[security]\nallowed_origins = ['https://a.example']\n";
    std::fs::write(dir.path().join("server.toml"), file).unwrap();
    let secret = "0123456789abcdef0123456789abcdef";
    let run = |arguments: &[&str]| {
        let mut command = server_command(dir.path());
        command
            .env("KALAMDB_JWT_SECRET", secret)
            .env("KALAMDB_LOG_FORMAT", "json");
        let output = command.args(arguments).output().unwrap();
        assert!(output.status.success(), "{}", text(&output.stderr));
        assert!(output.stderr.is_empty(), "{}", text(&output.stderr));
        text(&output.stdout)
    };
    let checked = run(&["--config", "server.toml", "--check-config"]);
    assert_eq!(checked.trim(), "the configuration is valid");
    let printed = run(&[
        "--config",
        "server.toml",
        "--port",
        "1234",
        "--print-config",
    ]);
    for line in [
        "durability = \"relaxed:50ms\"  # file",
        "[server]",
        "host = \"127.0.0.1\"  # default",
        "port = 1234  # argument",
        "level = \"warn\"  # file",
        "format = \"json\"  # environment",
        "allowed_origins = [\"https://a.example\"]  # file",
        "secret = \"***\"  # environment",
        "password = \"***\"  # environment",
    ] {
        assert!(
            printed.lines().any(|found| found == line),
            "no `{line}` in:\n{printed}"
        );
    }
    assert!(!printed.contains(secret) && !printed.contains(ROOT_PASSWORD));
    std::fs::write(dir.path().join("again.toml"), &printed).unwrap();
    let values = |text: &str| {
        let lines = text
            .lines()
            .map(|line| line.split("  # ").next().unwrap_or_default().to_owned());
        lines.collect::<Vec<_>>()
    };
    let again = run(&["--config", "again.toml", "--print-config"]);
    assert_eq!(
        values(&again),
        values(&printed),
        "the output is a valid configuration"
    );
    assert!(!dir.path().join("data").exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_line_of_the_json_log_is_json() {
    let server = ServerProcess::start(&[
        ("KALAMDB_LOG_LEVEL", "info"),
        ("KALAMDB_LOG_FORMAT", "json"),
    ])
    .await;
    while !server.log().contains("started") {
        poll_pause().await;
    }
    for line in server.log().lines() {
        let line: serde_json::Value =
            serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"));
        assert!(line["level"].is_string());
    }
    server.stop().await;
}

#[test]
fn an_unknown_environment_variable_is_an_error() {
    let dir = temp_dir();
    for (name, closest) in [
        ("KALAMDB_TLS_CERT_FILE", "KALAMDB_TLS_CERTIFICATE_FILE"),
        ("KALAMDB_BACKUP_DIR", "KALAMDB_BACKUP_DIRECTORY"),
        ("KALAMDB_PORT", "KALAMDB_SERVER_PORT"),
        ("KALAMDB_URL", "KALAM_URL"),
    ] {
        for arguments in [&["--port", "0"][..], &["--check-config"]] {
            let mut command = server_command(dir.path());
            let output = command.env(name, "1").args(arguments).output().unwrap();
            check_failure(&output, &[name, closest]);
        }
    }
    assert!(!dir.path().join("data").exists());
}

#[test]
fn the_variables_of_kubernetes_and_of_the_tools_are_ignored() {
    let dir = temp_dir();
    let output = server_command(dir.path())
        .envs([
            ("KALAMDB_SERVICE_HOST", "10.0.0.1"),
            ("KALAMDB_SERVICE_PORT", "8080"),
            ("KALAMDB_PEERS_SERVICE_PORT_API", "8080"),
            ("KALAMDB_PORT", "tcp://10.0.0.1:8080"),
            ("KALAMDB_SERVER_PORT", "tcp://10.0.0.1:8080"),
            ("KALAMDB_PORT_8080_TCP", "tcp://10.0.0.1:8080"),
            ("KALAMDB_PORT_8080_TCP_PORT", "8080"),
            ("KALAMDB_VERSION", "0.1.0"),
        ])
        .arg("--check-config")
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", text(&output.stderr));
}

/// Starts the binary without a root password in the environment, and returns its output up to the ready line.
fn start(dir: &Path) -> (Process, Vec<String>) {
    let binary = Path::new(env!("CARGO_BIN_EXE_kalamdb-server"));
    let mut running = Process::spawn(binary, dir, Log::default(), |command| {
        command.args(["--port", "0"])
    });
    running.wait_until_ready().unwrap();
    let printed = running.printed.clone();
    (running, printed)
}

#[test]
fn a_server_shuts_down_gracefully_as_soon_as_it_is_ready() {
    let dir = temp_dir();
    let (mut running, _) = start(dir.path());
    running.signal(libc::SIGTERM);
    let status = running.wait();
    assert!(status.success(), "{status}");
}

fn mode(path: &Path) -> u32 {
    std::fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn rows_are_private_in_a_data_directory_that_others_can_read() {
    let dir = temp_dir();
    let (data, readable) = (dir.path().join("data"), Permissions::from_mode(0o755));
    std::fs::create_dir(&data).unwrap();
    std::fs::set_permissions(&data, readable.clone()).unwrap();
    for _ in 0..2 {
        let running = start(dir.path());
        for entry in std::fs::read_dir(&data).unwrap() {
            let path = entry.unwrap().path();
            assert_eq!(mode(&path) & 0o077, 0, "{}", path.display());
        }
        drop(running);
        std::fs::set_permissions(data.join("db"), readable.clone()).unwrap();
    }
}

async fn log_in(printed: &[String], password: &str) -> TestResponse {
    let (_, url) = printed.last().unwrap().split_once(" is ready at ").unwrap();
    let body = json!({"user": "root", "password": password});
    TestResponse::of(
        client()
            .post(format!("{url}/v1/api/auth/login"))
            .json(&body),
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_initial_password_is_stored_privately_and_not_logged() {
    let dir = temp_dir();
    let path = dir.path().to_owned();
    let starting = || {
        let path = path.clone();
        tokio::task::spawn_blocking(move || start(&path))
    };
    let (running, printed) = starting().await.unwrap();
    assert_eq!(printed.len(), 2, "{printed:?}");
    let file = dir.path().join("data/root-credential");
    let password = std::fs::read_to_string(&file).unwrap().trim().to_owned();
    assert!(password.len() >= 16);
    assert!(
        !printed[0].contains(&password) && printed[0].contains("root-credential"),
        "{printed:?}"
    );
    assert_eq!(mode(&file), 0o600);
    assert_eq!(mode(&dir.path().join("data/jwt-secret")), 0o600);
    assert_eq!(mode(&dir.path().join("data")), 0o700);
    assert_eq!(log_in(&printed, &password).await.status, 200);
    drop(running);

    let (_running, printed) = starting().await.unwrap();
    assert_eq!(printed.len(), 1, "the file is named only once: {printed:?}");
    assert_eq!(log_in(&printed, &password).await.status, 200);
}
