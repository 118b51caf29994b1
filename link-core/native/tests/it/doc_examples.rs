//! Runs the examples of `docs/sdk/rust.md`, and checks that each one appears here verbatim.

use std::time::Duration;

use futures::StreamExt as _;
use kalam_link::{
    Auth, Client, Error, Isolation, Json, Link, ProviderError, SqlRequest, SubscribeOptions,
    SubscriptionEvent, TransactionOptions, Transport, json,
};

use crate::mock_server::{Arrival, Exchange, Peer, Server, ack, batch, insert, row, success};

/// Starts a server that accepts everything. A subscription receives a row and a change, and is then killed.
async fn start() -> String {
    let mut server = Server::start().await;
    let url = server.url.clone();
    tokio::spawn(async move {
        loop {
            match server.next().await {
                Arrival::Request(request) => respond(request),
                Arrival::Socket(peer) => drop(tokio::spawn(serve_socket(peer))),
            }
        }
    });
    url
}

fn respond(request: Exchange) {
    if request.path == "/v1/api/auth/login" {
        request.sign_in("token", "refresh");
    } else if request.path.starts_with("/v1/files/") {
        // One object serves as the response of every file route.
        let mut response = crate::files::file_info();
        response["bytes_max"] = json!(1 << 20);
        response["url"] = json!("/signed");
        response["expires_at"] = json!("2026-01-31T10:00:00Z");
        request.reply(200, &response);
    } else if request.body["sql"]
        .as_str()
        .is_some_and(|sql| sql.contains("mesages"))
    {
        request.fail(404, "TABLE_NOT_FOUND");
    } else {
        request.succeed(&results());
    }
}

fn results() -> Json {
    json!([{"rows": [["1", "hi"]], "row_count": 1, "as_user": "alice"}])
}

async fn serve_socket(mut peer: Box<Peer>) {
    peer.authenticate().await;
    while let Some(message) = peer.next().await {
        match message["type"].as_str() {
            Some("query") => {
                let mut response = success(&results());
                response["type"] = json!("query_result");
                response["id"] = message["id"].clone();
                if message["transaction"].is_string() {
                    let is_commit = message["sql"] == "COMMIT";
                    response["transaction"] = json!(if is_commit { "closed" } else { "open" });
                }
                peer.send(&response).await;
            }
            Some("subscribe") => {
                let id = message["subscription"]["id"]
                    .as_str()
                    .expect("the message has an id");
                peer.send(&ack(id)).await;
                peer.send(&batch(id, &[row(1, "a", 1)], Some(1), false))
                    .await;
                peer.send(&insert(id, 2, "b", 2)).await;
                peer.send(&json!({"type": "error", "subscription_id": id,
                    "code": "SUBSCRIPTION_KILLED", "message": "killed"}))
                    .await;
            }
            _ => {}
        }
    }
}

fn code(result: Result<(), Error>) -> Option<String> {
    result.err()?.code().map(str::to_owned)
}

#[tokio::test]
async fn statements() -> Result<(), Error> {
    let url = start().await;
    let client = Client::connect(url, Auth::basic("alice", "secret")).await?;

    let response = client
        .query(
            "SELECT id, content FROM chat.messages WHERE role = $1",
            &[json!("user")],
        )
        .await?;
    for row in response.results[0].rows.iter().flatten() {
        println!("{}: {}", row[0], row[1]);
    }

    let request = SqlRequest {
        sql: "INSERT INTO chat.messages (role, content) VALUES ('user', 'hi')".into(),
        request_id: Some("order-4711".into()),
        ..SqlRequest::default()
    };
    client.request(request, Transport::Socket).await?;

    match client.query("SELECT * FROM chat.mesages", &[]).await {
        Ok(response) => println!("{} rows", response.results[0].row_count),
        Err(error) if error.code() == Some("TABLE_NOT_FOUND") => {
            println!("{error}: {}", error.hint().unwrap_or("no hint"));
        }
        Err(error) => return Err(error),
    }

    client.close().await;
    Ok(())
}

#[tokio::test]
#[rustfmt::skip]
async fn transactions() -> Result<(), Error> {
    let client = Client::connect(start().await, Auth::basic("alice", "secret")).await?;
    let booked = client
        .transaction(|tx| async move {
            let debit = "UPDATE bank.accounts SET credits = credits - 1 WHERE id = $1 AND credits > 0";
            if tx.query(debit, &[json!(7)]).await?.results[0].row_count == 0 {
                return Ok(false);
            }
            tx.query("INSERT INTO bank.ledger (account) VALUES ($1)", &[json!(7)]).await?;
            Ok::<_, Error>(true)
        })
        .await?;
    assert!(booked);
    let options = TransactionOptions::default().isolation(Isolation::RepeatableRead);
    let tx = client.begin(&options).await?;
    let opened = tx
        .savepoint(|tx| async move { tx.query("INSERT INTO bank.accounts (id) VALUES (7)", &[]).await })
        .await;
    println!("the account is new: {}", opened.is_ok());
    tx.commit().await?;
    Ok(())
}

#[tokio::test]
async fn rows() -> Result<(), Error> {
    let client = Client::connect(start().await, Auth::basic("alice", "secret")).await?;
    let read = async {
        let mut messages = client
            .live("SELECT * FROM chat.messages ORDER BY id", &[])
            .await?;
        while let Some(snapshot) = messages.next().await {
            let snapshot = snapshot?;
            println!("{} messages, {:?}", snapshot.rows.len(), snapshot.status);
        }
        Ok(())
    };
    assert_eq!(code(read.await).as_deref(), Some("SUBSCRIPTION_KILLED"));
    Ok(())
}

#[tokio::test]
async fn changes() -> Result<(), Error> {
    let client = Client::connect(start().await, Auth::basic("alice", "secret")).await?;
    let read = async {
        let options = SubscribeOptions {
            last_rows: Some(100),
            ..SubscribeOptions::default()
        };
        let mut events = client
            .subscribe("SELECT * FROM chat.messages", &[], options)
            .await?;
        while let Some(event) = events.next().await {
            match event? {
                SubscriptionEvent::Batch { rows, .. } => println!("{} rows", rows.len()),
                SubscriptionEvent::Change(change) => println!("{:?}", change.change_type),
                _ => {}
            }
        }
        Ok(())
    };
    assert_eq!(code(read.await).as_deref(), Some("SUBSCRIPTION_KILLED"));
    Ok(())
}

#[tokio::test]
async fn credentials_and_the_link() -> Result<(), Error> {
    async fn fetch_token() -> Result<String, std::io::Error> {
        Ok("token".to_owned())
    }
    let url = start().await;
    let auth = Auth::provider(|_reason| async {
        fetch_token()
            .await
            .map_err(|error| ProviderError::Temporary(error.to_string()))
    });
    let client = Client::builder(url).auth(auth).build()?;

    let watch = async {
        let mut link = client.link();
        while link.changed().await.is_ok() {
            match &*link.borrow_and_update() {
                Link::Ready { user, .. } => println!("connected as {user}"),
                Link::Waiting { error, .. } => println!("not connected: {error}"),
                Link::Failed { error } => println!("gave up: {error}"),
                Link::Offline | Link::Connecting => {}
            }
        }
    };
    let (response, ()) = tokio::join!(
        async {
            let response = client.query_over_socket("SELECT 1", &[]).await;
            client.close().await;
            response
        },
        watch
    );
    response.map(drop)
}

/// The server's tests run consumers against real topics. This mock returns rows that are not topic messages.
#[tokio::test]
async fn consuming() -> Result<(), Error> {
    let client = Client::connect(start().await, Auth::jwt("token")).await?;
    let consume = async {
        client
            .consume("ai.questions", "assistant")
            .run(|event| async move {
                println!("{} asks {}", event.user, event.row["body"]);
                Ok::<_, Error>(())
            })
            .await?;
        Ok(())
    };
    let outcome: Result<(), Error> = consume.await;
    assert!(matches!(outcome, Err(Error::Query(_))), "{outcome:?}");
    Ok(())
}

#[tokio::test]
async fn files() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::builder(start().await).build()?;
    let path = "Cargo.toml";
    let files = client.files("chat", "photos");
    let content = tokio::fs::File::open(path).await?;
    let size = content.metadata().await?.len();
    let file = files.upload("cat.png", content, Some(size)).await?;

    let value = json!(serde_json::to_string(&file)?);
    client
        .query("INSERT INTO chat.photos (image) VALUES ($1)", &[value])
        .await?;

    let mut download = files.download(&file.id).await?;
    while let Some(chunk) = download.next().await {
        println!("{} bytes", chunk?.len());
    }

    let link = files.link(&file.id, Some(Duration::from_secs(600))).await?;
    println!("{} expires at {}", link.url, link.expires_at);
    Ok(())
}

#[tokio::test]
async fn settings() -> Result<(), Error> {
    let token = "token";
    let client = Client::builder("http://db1.example.com:8080")
        .url("http://db2.example.com:8080")
        .auth(Auth::jwt(token))
        .request_timeout(Duration::from_secs(10))
        .build()?;
    assert!(matches!(&*client.link().borrow(), Link::Offline));
    Ok(())
}

/// Removes the differences that formatting causes.
fn normalize(code: &str) -> String {
    let code: String = code.split_whitespace().collect();
    code.replace(",)", ")")
}

#[test]
fn every_example_in_the_guide_is_tested() {
    let source = normalize(include_str!("doc_examples.rs"));
    let guide = include_str!("../../../../docs/sdk/rust.md");
    let mut examples = 0;
    for block in guide.split("```rust\n").skip(1) {
        let (example, _) = block.split_once("```").expect("the code block is closed");
        examples += 1;
        // The guide's imports are at the top of this file instead.
        if !example.starts_with("use ") {
            assert!(source.contains(&normalize(example)), "{example}");
        }
    }
    assert!(examples > 0);
}
