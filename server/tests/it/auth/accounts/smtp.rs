//! Delivery to a real SMTP server with STARTTLS and a password, and to one that limits its connections.

use std::fs::File;
use std::process::Stdio;
use std::sync::Arc;

use kalam_link::Client;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, Command};
use tokio::sync::{Semaphore, watch};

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
#[ignore = "slow"]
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

/// The counts of a server that rejects connections above a limit.
#[derive(Default)]
struct Provider {
    rejected: usize,
    greetings: Vec<String>,
    delivered: usize,
}

/// Serves one connection. No mail is accepted until the client has had several connections rejected.
async fn serve(stream: TcpStream, slots: Arc<Semaphore>, provider: watch::Sender<Provider>) {
    let (reader, mut writer) = stream.into_split();
    let Ok(slot) = slots.try_acquire() else {
        provider.send_modify(|provider| provider.rejected += 1);
        return writer.write_all(b"432 too many\r\n").await.unwrap();
    };
    let mut changes = provider.subscribe();
    drop(changes.wait_for(|provider| provider.rejected >= 5).await);
    writer.write_all(b"220 ready\r\n").await.unwrap();
    let (mut lines, mut is_body, mut slot) = (BufReader::new(reader).lines(), false, Some(slot));
    while let Ok(Some(line)) = lines.next_line().await {
        match (is_body, line.as_str()) {
            (false, "DATA") => is_body = true,
            (true, ".") => {
                is_body = false;
                drop(slot.take());
                provider.send_modify(|provider| provider.delivered += 1);
            }
            (true, _) => continue,
            _ if line.starts_with("EHLO") => {
                provider.send_modify(|provider| provider.greetings.push(line.clone()));
            }
            _ => {}
        }
        let reply = if is_body { "354 go\r\n" } else { "250 ok\r\n" };
        let _ = writer.write_all(reply.as_bytes()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_mail_reaches_a_server_that_limits_connections() {
    const MAILS: usize = 30;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("smtp://{}", listener.local_addr().unwrap());
    let (slots, (sender, provider)) = (
        Arc::new(Semaphore::new(3)),
        watch::channel(Provider::default()),
    );
    let smtp = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, Arc::clone(&slots), sender.clone()));
        }
    });
    let server = ServerProcess::start(&[
        ALL_ON[0],
        ALL_ON[3],
        ("KALAMDB_MAIL_SMTP_URL", &url),
        ("KALAMDB_MAIL_FROM", "App <no-reply@app.test>"),
    ])
    .await;
    let accounts = Client::builder(server.url()).build().unwrap().accounts();
    for number in 0..MAILS {
        let address = format!("user{number}@example.test");
        accounts.sign_up(&address).await.unwrap();
    }
    let sql = "SELECT metric_value FROM system.stats WHERE metric_name LIKE 'mails%' ORDER BY metric_name";
    eventually("all mails", async || {
        let rows = server.sql_ok(sql).await["results"][0]["rows"].take();
        (rows == json!([["0"], ["0"], ["30"]])).then_some(())
    })
    .await;
    smtp.abort();
    let provider = provider.borrow();
    assert_eq!(provider.delivered, MAILS);
    assert_eq!(provider.greetings, ["EHLO app.test"; MAILS]);
    // Five rejections lower the limit to three, and one more follows the attempt to raise it.
    assert!(provider.rejected <= 6, "{}", provider.rejected);
}
