//! Self-service accounts. This file has the life of an account, which runs on one node and on a split cluster.

mod guards;
mod smtp;

use futures::future::join_all;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{INVALID, field, log_out, refresh, rows, tokens, until, user_or_error_code};
use crate::harness::{TestNode, TestResponse, USER_PASSWORD, eventually};

const ANN: &str = "ann.q7x@example.test";
const NEW_PASSWORD: &str = "another-password-of-tests";

const ALL_ON: [(&str, &str); 4] = [
    ("KALAMDB_ACCOUNTS_SIGN_UP", "true"),
    ("KALAMDB_ACCOUNTS_GUESTS", "true"),
    ("KALAMDB_ACCOUNTS_SELF_SERVICE", "true"),
    ("KALAMDB_ACCOUNTS_LINK_URL", "https://app.test/welcome"),
];

const HOOKS: [(&str, &str); 2] = [
    ("KALAMDB_ACCOUNTS_ON_SIGN_IN", "app.signed_in"),
    ("KALAMDB_ACCOUNTS_ON_DELETE", "app.leaving"),
];

const SCHEMA: &str = "
    CREATE NAMESPACE app;
    CREATE USER TABLE app.profile (id INT PRIMARY KEY, email TEXT, visits INT);
    CREATE SHARED TABLE app.debts (name TEXT PRIMARY KEY);
    CREATE SHARED TABLE app.departures (name TEXT PRIMARY KEY);
    CREATE PROCEDURE app.signed_in() LANGUAGE plpgsql AS $$ BEGIN
        IF auth.email() LIKE '%@blocked.test' THEN RAISE EXCEPTION 'this domain is blocked'; END IF;
        INSERT INTO profile VALUES (1, auth.email(), 1)
        ON CONFLICT (id) DO UPDATE SET email = EXCLUDED.email, visits = profile.visits + 1;
    END $$;
    CREATE PROCEDURE app.leaving() LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
        IF EXISTS (SELECT 1 FROM debts WHERE name = auth.uid()) THEN RAISE EXCEPTION 'pay first'; END IF;
        INSERT INTO departures VALUES (auth.uid()) ON CONFLICT DO NOTHING;
    END $$";

/// The `mail.directory` of a server.
struct Mailbox(TempDir);

impl Mailbox {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn settings<'a>(&'a self, others: &[(&'a str, &'a str)]) -> Vec<(&'a str, &'a str)> {
        let own = [
            ("KALAMDB_MAIL_DIRECTORY", self.0.path().to_str().unwrap()),
            ("KALAMDB_ACCOUNTS_MAILS_PER_ADDRESS_HOUR", "0"),
        ];
        [&ALL_ON[..], &own[..], others].concat()
    }

    /// Waits for the oldest mail, checks its recipient and action, deletes it and returns its token.
    async fn take(&self, to: &str, action: &str) -> String {
        let path = eventually("a mail", async || {
            let paths = self
                .0
                .path()
                .read_dir()
                .unwrap()
                .map(|entry| entry.unwrap().path());
            paths
                .filter(|path| path.extension().unwrap() == "json")
                .min()
        })
        .await;
        let mail: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        std::fs::remove_file(path).unwrap();
        let (start, token) = mail["link"]
            .as_str()
            .unwrap()
            .split_once("&kalam_token=")
            .unwrap();
        assert_eq!(mail["to"], to);
        assert_eq!(
            start,
            format!("https://app.test/welcome#kalam_action={action}")
        );
        token.to_owned()
    }

    /// Requests a link from the route that has the name of its action.
    async fn link(&self, node: &TestNode, action: &str, to: &str) -> String {
        check(&post(node, action, "", json!({"email": to})).await, "202");
        self.take(to, action).await
    }

    async fn sign_up(&self, node: &TestNode, email: &str) -> TestResponse {
        confirm(node, "", &self.link(node, "signup", email).await).await
    }
}

async fn post(node: &TestNode, route: &str, bearer: &str, body: Value) -> TestResponse {
    let request = node.post(&format!("/v1/api/auth/{route}")).json(&body);
    TestResponse::of(if bearer.is_empty() {
        request
    } else {
        request.bearer_auth(bearer)
    })
    .await
}

async fn confirm(node: &TestNode, bearer: &str, token: &str) -> TestResponse {
    post(
        node,
        "confirm",
        bearer,
        json!({"token": token, "password": USER_PASSWORD}),
    )
    .await
}

async fn sign_in(node: &TestNode, email: &str, password: &str) -> TestResponse {
    post(
        node,
        "login",
        "",
        json!({"email": email, "password": password}),
    )
    .await
}

async fn guest(node: &TestNode) -> TestResponse {
    TestResponse::of(node.post("/v1/api/auth/guest")).await
}

async fn sql(node: &TestNode, token: &str, sql: &str) -> TestResponse {
    TestResponse::of(
        node.post("/v1/api/sql")
            .bearer_auth(token)
            .json(&json!({"sql": sql})),
    )
    .await
}

async fn profile(node: &TestNode, session: &TestResponse) -> Value {
    let response = sql(
        node,
        &access(session),
        "SELECT email, visits FROM app.profile",
    )
    .await;
    response.json()["results"][0]["rows"][0].take()
}

fn access(session: &TestResponse) -> String {
    field(session, "access_token")
}

fn id(session: &TestResponse) -> String {
    check(session, "200");
    session.json()["user"]["id"].as_str().unwrap().to_owned()
}

/// Checks the start of `<status> <error> <message>`.
#[track_caller]
fn check(response: &TestResponse, expected: &str) {
    let body = response.json();
    let text = |name: &str| body[name].as_str().unwrap_or_default();
    let actual = format!("{} {} {}", response.status, text("error"), text("message"));
    assert!(
        actual.starts_with(expected),
        "expected {expected}: {} {body}",
        response.status
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_manage_their_own_accounts() {
    let mail = Mailbox::new();
    let node = TestNode::start_with(&mail.settings(&HOOKS)).await;
    run_life_cycle([&node; 3], &mail).await;
    let node = node.restart().await;
    check(&sign_in(&node, ANN, USER_PASSWORD).await, "200");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn users_manage_their_own_accounts_in_a_split_cluster() {
    let mail = Mailbox::new();
    let settings = mail.settings(&[HOOKS[0], HOOKS[1], ("KALAMDB_CLUSTER_INITIAL_GROUPS", "2")]);
    let nodes = TestNode::start_cluster(&settings).await;
    run_life_cycle(nodes.each_ref(), &mail).await;
    join_all(nodes.map(TestNode::stop)).await;
}

async fn run_life_cycle(nodes: [&TestNode; 3], mail: &Mailbox) {
    nodes[0].sql_ok("root", SCHEMA).await;
    let session = sign_up_concurrently(nodes, mail).await;
    compare_known_and_unknown(nodes[1], mail).await;
    assert_eq!(
        user_or_error_code(nodes[2], &access(&session)).await,
        INVALID
    );
    upgrade_a_guest(nodes, mail).await;
    change_password_and_delete(nodes).await;
    let again = mail.sign_up(nodes[2], ANN).await;
    assert_ne!(id(&again), id(&session));
    assert_eq!(profile(nodes[0], &again).await, json!([ANN, 1]));
    let audit = rows(nodes[0], "SELECT * FROM system.audit_log")
        .await
        .to_string();
    assert!(
        audit.contains("DELETE_ACCOUNT")
            && audit.contains("RESET_PASSWORD")
            && !audit.contains(ANN)
    );
}

async fn sign_up_concurrently(nodes @ [a, b, c]: [&TestNode; 3], mail: &Mailbox) -> TestResponse {
    check(
        &mail.sign_up(b, "eve@blocked.test").await,
        "403 rejected this domain is blocked",
    );
    let links = [
        mail.link(a, "signup", ANN).await,
        mail.link(b, "signup", ANN).await,
    ];
    let weak = json!({"token": links[0], "password": "short"});
    check(
        &post(c, "confirm", "", weak).await,
        "400 invalid_input weak password",
    );

    let mut responses = join_all((0..4).map(|n| confirm(nodes[n % 3], "", &links[n % 2]))).await;
    responses.sort_by_key(|response| response.status);
    assert_eq!(
        Vec::from_iter(responses.iter().map(|response| response.status)),
        [200, 400, 409, 409]
    );
    let accounts = rows(
        c,
        "SELECT email, email_verified FROM system.users WHERE email IS NOT NULL",
    )
    .await;
    assert_eq!(accounts, json!([[ANN, true]]));

    let session = sign_in(c, &ANN.to_uppercase(), USER_PASSWORD).await;
    assert_eq!(profile(b, &session).await, json!([ANN, 2]));
    assert_eq!(
        sql(a, &access(&session), "CALL app.signed_in()")
            .await
            .code(),
        "PERMISSION_DENIED"
    );
    let without_hook = a
        .post("/v1/api/sql")
        .basic_auth(id(&session), Some(USER_PASSWORD));
    assert_eq!(
        TestResponse::of(without_hook.json(&json!({"sql": "SELECT 1"})))
            .await
            .code(),
        INVALID
    );
    session
}

/// Ends with a password reset, which lifts the lockout.
async fn compare_known_and_unknown(node: &TestNode, mail: &Mailbox) {
    let (mut transcripts, mut link) = (Vec::new(), String::new());
    for (email, actions) in [
        ("nobody@example.test", &["signup"][..]),
        (ANN, &["recover"; 2][..]),
    ] {
        let mut responses = Vec::new();
        for route in ["recover", "signup"] {
            responses.push(post(node, route, "", json!({"email": email})).await);
        }
        for action in actions {
            link = mail.take(email, action).await;
        }
        for _ in 0..5 {
            responses.push(sign_in(node, email, "a wrong password").await);
        }
        check(
            &sign_in(node, email, USER_PASSWORD).await,
            "429 account_locked",
        );
        transcripts.push(Vec::from_iter(
            responses.iter().map(|one| (one.status, one.json())),
        ));
    }
    assert_eq!(transcripts[0], transcripts[1]);
    let locked = rows(
        node,
        "SELECT email FROM system.users WHERE locked_until IS NOT NULL",
    )
    .await;
    assert_eq!(locked, json!([[ANN]]));
    check(&confirm(node, "", &link).await, "200");
    check(&confirm(node, "", &link).await, "400 invalid_link");
    check(&sign_in(node, ANN, USER_PASSWORD).await, "200");
}

async fn upgrade_a_guest([a, b, c]: [&TestNode; 3], mail: &Mailbox) {
    let (first, second) = ("bob@example.test", "robert@example.test");
    let (bob, stranger) = (guest(b).await, guest(c).await);
    assert_eq!(bob.json()["is_guest"], true);
    assert_eq!(profile(a, &bob).await, json!([null, 1]));
    let blocked = "bob@blocked.test";
    check(
        &post(c, "email", &access(&bob), json!({"email": blocked})).await,
        "202",
    );
    check(
        &confirm(b, &access(&bob), &mail.take(blocked, "upgrade").await).await,
        "403 rejected",
    );
    let unchanged = super::me(a, &access(&bob)).await;
    assert_eq!(unchanged.json()["user"], bob.json()["user"]);
    check(
        &post(c, "email", &access(&bob), json!({"email": ANN})).await,
        "202",
    );
    check(
        &confirm(a, &access(&bob), &mail.take(ANN, "upgrade").await).await,
        "409 email_taken",
    );

    check(
        &post(c, "email", &access(&bob), json!({"email": first})).await,
        "202",
    );
    let link = mail.take(first, "upgrade").await;
    check(&confirm(a, "", &link).await, "403 forbidden");
    check(
        &confirm(a, &access(&stranger), &link).await,
        "403 forbidden",
    );
    let member = confirm(b, &access(&bob), &link).await;
    assert_eq!(
        (id(&member), member.json().get("is_guest")),
        (id(&bob), None)
    );

    check(
        &post(a, "email", &access(&member), json!({"email": second})).await,
        "403 reauthentication_failed",
    );
    check(
        &post(
            a,
            "email",
            &access(&member),
            json!({"email": second, "password": USER_PASSWORD}),
        )
        .await,
        "202",
    );
    let link = mail.take(second, "email").await;
    let moved = post(c, "confirm", &access(&member), json!({"token": link})).await;
    assert_eq!(profile(b, &moved).await, json!([second, 3]));
    check(&sign_in(b, first, USER_PASSWORD).await, "401");
}

async fn change_password_and_delete([a, b, c]: [&TestNode; 3]) {
    let old = access(&sign_in(a, ANN, USER_PASSWORD).await);
    let change = |password: &str| json!({"password": password, "new_password": NEW_PASSWORD});
    check(
        &post(b, "password", &old, change("a wrong password")).await,
        "403 reauthentication_failed",
    );
    let session = post(b, "password", &old, change(USER_PASSWORD)).await;
    let (name, token) = (id(&session), access(&session));
    assert_eq!(user_or_error_code(c, &old).await, INVALID);

    let proof = json!({"password": NEW_PASSWORD});
    a.sql_ok("root", &format!("INSERT INTO app.debts VALUES ('{name}')"))
        .await;
    check(
        &post(c, "delete", &token, json!({})).await,
        "403 reauthentication_failed",
    );
    check(
        &post(c, "delete", &token, proof.clone()).await,
        "403 rejected pay first",
    );
    a.sql_ok("root", "DELETE FROM app.debts WHERE true").await;
    check(&post(c, "delete", &token, proof).await, "202");
    assert_eq!(
        rows(a, "SELECT name FROM app.departures").await,
        json!([[name]])
    );
    assert_eq!(user_or_error_code(b, &token).await, INVALID);
    check(&sign_in(b, ANN, NEW_PASSWORD).await, "401");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_guest_is_purged_unless_it_has_a_session() {
    let node = TestNode::start_with(&[ALL_ON[1], HOOKS[1]]).await;
    node.sql_ok("root", SCHEMA).await;
    let (kept, idle) = (guest(&node).await, guest(&node).await);
    let (_, renewal) = tokens(&refresh(&node, &tokens(&kept).1).await);
    let claims = super::claims(&renewal);
    assert_eq!(
        claims["exp"].as_u64().unwrap() - claims["iat"].as_u64().unwrap(),
        30 * 86_400
    );
    check(&log_out(&node, &access(&idle)).await, "200");

    let root = node.token("root").await;
    let node = node
        .restart_with(&[
            ("KALAMDB_ACCOUNTS_GUEST_DAYS", "0"),
            ("KALAMDB_JWT_ACCESS_SECONDS", "1"),
        ])
        .await;
    let read =
        async |query: &str| sql(&node, &root, query).await.json()["results"][0]["rows"].take();
    let guests = "SELECT user_id FROM system.users WHERE auth_type = 'guest'";
    until(async || read(guests).await == json!([[id(&kept)]])).await;
    assert_eq!(
        read("SELECT name FROM app.departures").await,
        json!([[id(&idle)]])
    );
    check(&refresh(&node, &renewal).await, "200");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_client_has_a_method_for_each_route() {
    use kalam_link::{Auth, Client, Error, LoginResponse};
    let mail = Mailbox::new();
    let node = TestNode::start_with(&mail.settings(&[])).await;
    let client = |auth| {
        Client::builder(node.url())
            .auth(auth)
            .build()
            .unwrap()
            .accounts()
    };
    let own = |session: &LoginResponse| client(Auth::session(session));
    let anonymous = client(Auth::none());

    let mut session = anonymous.sign_in_as_guest().await.unwrap();
    session = anonymous.refresh(&session.refresh_token).await.unwrap();
    // The client must refresh the session.
    session.access_token = "outdated".to_owned();
    let guest = own(&session);
    guest.change_email(ANN, None).await.unwrap();
    let session = guest
        .confirm(&mail.take(ANN, "upgrade").await, Some(USER_PASSWORD))
        .await
        .unwrap();
    assert!(matches!(
        guest.delete_account(None).await,
        Err(Error::SignIn { status: 401, .. })
    ));
    own(&session)
        .change_password(USER_PASSWORD, NEW_PASSWORD)
        .await
        .unwrap();
    anonymous.recover(ANN).await.unwrap();
    mail.take(ANN, "recover").await;
    let session = anonymous.sign_in(ANN, NEW_PASSWORD).await.unwrap();
    own(&session)
        .delete_account(Some(NEW_PASSWORD))
        .await
        .unwrap();
    anonymous.sign_up(ANN).await.unwrap();
    anonymous
        .confirm(&mail.take(ANN, "signup").await, Some(USER_PASSWORD))
        .await
        .unwrap();
    node.stop().await;
}
