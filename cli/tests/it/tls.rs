//! `kalam` with a server that uses TLS with the self-signed certificate of the TLS guide.

use std::path::Path;
use std::process::Command;

use crate::import_export_harness::PASSWORD;
use crate::test_server::Server;

/// Starts a server whose certificate, `server.crt` in `directory`, lists only `localhost`.
fn start(directory: &Path) -> Server {
    let guide = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/operations/tls.md");
    let guide = std::fs::read_to_string(guide).unwrap();
    let (_, rest) = guide.split_once("```bash\n").unwrap();
    let (script, _) = rest.split_once("```").unwrap();
    let created = Command::new("sh")
        .args(["-ec", script])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(created.status.success(), "{created:?}");
    let path = |name: &str| directory.join(name).display().to_string();
    Server::launch(vec![
        ("KALAMDB_ROOT_PASSWORD", PASSWORD.to_owned()),
        ("KALAMDB_TLS_CERTIFICATE_FILE", path("server.crt")),
        ("KALAMDB_TLS_KEY_FILE", path("server.key")),
    ])
}

#[test]
fn every_command_trusts_the_given_ca_and_errors_say_what_to_change() {
    let directory = tempfile::tempdir().unwrap();
    let server = start(directory.path());
    let port = server.url.strip_prefix("https://127.0.0.1:").unwrap();
    let url = format!("https://localhost:{port}");
    // With its own configuration directory, `kalam` does not discover the server.
    let remote = || {
        let mut command = server.kalam();
        command.env("XDG_CONFIG_HOME", directory.path().join("config"));
        command
            .env("KALAM_PASSWORD", PASSWORD)
            .current_dir(directory.path());
        command
    };
    let check = |command: &mut Command, code: i32, expected: &str| {
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && text.contains(expected),
            "{command:?}: {text}"
        );
    };

    let create = "CREATE SHARED TABLE notes (id INT PRIMARY KEY)";
    server.out(&["--password", PASSWORD, "-c", create]);
    server.out(&["--password", PASSWORD, "--port", port, "-c", "SHOW TABLES"]);

    std::fs::write(directory.path().join("in.csv"), "id\n4711\n").unwrap();
    let connect = format!("\\connect {url}");
    for (arguments, expected) in [
        (vec!["import", "in.csv", "--into", "notes"], "1 row"),
        (vec!["export", "notes"], "4711"),
        (vec!["gen", "ts", "--namespace", "default"], "notes"),
        (vec!["doctor"], "TLS"),
    ] {
        check(
            remote()
                .args(arguments)
                .args(["--url", &url, "--ca-cert", "server.crt"]),
            0,
            expected,
        );
    }
    let select = ["-c", "SELECT id FROM notes"];
    let by_host = ["--host", "localhost", "--port", port];
    check(
        remote()
            .env("KALAM_CA_CERT", "server.crt")
            .args(by_host)
            .args(select),
        0,
        "4711",
    );

    let plain = url.replace("https:", "http:");
    for (arguments, code, expected) in [
        (vec!["--url", &url], 3, "--ca-cert FILE"),
        (vec!["--url", &plain], 3, "https:// URL with `--url`"),
        (
            vec!["--url", &server.url, "--ca-cert", "server.crt"],
            3,
            "use a host name",
        ),
        (
            vec!["--url", &url, "--ca-cert", "none.crt"],
            1,
            "cannot read none.crt",
        ),
        (
            vec!["--url", &url, "--ca-cert", "server.key"],
            1,
            "server.key is not valid",
        ),
    ] {
        check(
            remote()
                .env("KALAM_CA_CERT", "")
                .args(arguments)
                .args(select),
            code,
            expected,
        );
    }

    check(
        remote().args(["login", "--url", &url, "--ca-cert", "server.crt"]),
        0,
        "saved",
    );
    check(
        remote()
            .current_dir("/")
            .args(["-c", &connect])
            .args(select),
        0,
        "4711",
    );
}
