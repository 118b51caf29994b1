//! Delivery to a real SMTP server with STARTTLS and a password, and the server's log.

use std::fs::File;
use std::process::Stdio;

use kalam_link::Client;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::{ALL_ON, ANN};
use crate::harness::{ServerProcess, USER_PASSWORD, eventually, unused_address};
use crate::http::tls::certificates::Certificates;

/// Starts a server that prints to `smtp.log`.
async fn start_smtp(files: &Certificates, address: &str) -> Child {
    files.issue("smtp", address.split_once(':').unwrap().0, 30);
    files.write("handler.py", include_str!("smtp_handler.py"));
    let mut smtp = Command::new("aiosmtpd")
        .args([
            "--nosetuid",
            "--listen",
            address,
            "--class",
            "handler.Handler",
        ])
        .args(["--tlscert", &files.path("smtp.crt")])
        .args(["--tlskey", &files.path("smtp.key")])
        .env("PYTHONPATH", files.path(""))
        .stdout(Stdio::null())
        .stderr(File::create(files.path("smtp.log")).unwrap())
        .kill_on_drop(true)
        .spawn()
        .expect("`scripts/setup.sh tests` installs aiosmtpd");
    eventually("the SMTP server", async || {
        assert_eq!(smtp.try_wait().unwrap(), None, "{}", files.read("smtp.log"));
        TcpStream::connect(address).await.ok()
    })
    .await;
    smtp
}

async fn wait_for_log(server: &ServerProcess, text: &str) {
    eventually(text, async || server.log().contains(text).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mail_needs_a_trusted_server_and_stays_out_of_the_log() {
    let (files, address) = (Certificates::new(), unused_address());
    let _smtp = start_smtp(&files, &address).await;
    files.self_sign("trusted", "127.0.0.1");
    let (url, trusted) = (
        format!("smtp://kalam:p%40ss@{address}?tls=required"),
        files.path("trusted.crt"),
    );
    let settings = [
        ALL_ON[0],
        ALL_ON[3],
        ("KALAMDB_MAIL_SMTP_URL", &url),
        ("KALAMDB_MAIL_FROM", "App <no-reply@app.test>"),
        ("SSL_CERT_FILE", &trusted),
    ];
    let accounts =
        |server: &ServerProcess| Client::builder(server.url()).build().unwrap().accounts();
    let mut server = ServerProcess::start(&settings).await;
    accounts(&server).sign_up(ANN).await.unwrap();
    wait_for_log(&server, "invalid peer certificate").await;
    assert!(!server.log().contains("rustls"), "{}", server.log());
    let schema = "CREATE SHARED TABLE wall (id INT PRIMARY KEY) WITH (ACCESS_LEVEL = 'PUBLIC');
        CREATE SHARED TABLE vault (id INT PRIMARY KEY);
        CREATE FUNCTION one() RETURNS INT LANGUAGE sql AS $$ SELECT 1 $$;
        GRANT EXECUTE ON FUNCTION one TO user";
    server.sql_ok(schema).await;

    server.kill();
    files.write("trusted.crt", &files.read("ca.crt"));
    let server = server.start_again().await;
    accounts(&server).sign_up(ANN).await.unwrap();
    let token = eventually("the mail", async || {
        Some(
            files
                .read("smtp.log")
                .split_once("&kalam_token=")?
                .1
                .split_once('\n')?
                .0
                .trim()
                .to_owned(),
        )
    })
    .await;
    assert!(
        files
            .read("smtp.log")
            .contains(&format!("no-reply@app.test to {ANN}"))
    );
    accounts(&server)
        .confirm(&token, Some(USER_PASSWORD))
        .await
        .unwrap();
    accounts(&server)
        .sign_up("unknown@example.test")
        .await
        .unwrap();
    for text in [
        "and read: default.wall\n",
        "and call: default.one\n",
        "status 451",
        "status 550",
    ] {
        wait_for_log(&server, text).await;
    }
    let shown = server.log()
        + &server
            .sql_ok("SELECT * FROM system.settings")
            .await
            .to_string();
    for secret in ["example.test", &token, "p%40ss"] {
        assert!(!shown.contains(secret), "{secret}: {shown}");
    }
}
