//! The settings, credentials and limits that the account routes check.

use jsonwebtoken::{Algorithm, get_current_timestamp};
use kalam_server::config::{Config, Overrides};
use serde_json::json;

use super::{
    ALL_ON, ANN, Mailbox, NEW_PASSWORD, access, check, confirm, guest, id, post, sign_in, sql,
};
use crate::auth::mock_oidc_provider::{Issuer, Key, start_with_providers};
use crate::auth::{INVALID, JWT_SECRET, api_key, claims, signed, user_or_error_code};
use crate::harness::{ROOT_PASSWORD, TestNode, TestResponse, USER_PASSWORD};

#[test]
fn inconsistent_settings_are_rejected() {
    let smtp = |url| ("KALAMDB_MAIL_SMTP_URL", url);
    let directory = ("KALAMDB_MAIL_DIRECTORY", "mail");
    for (settings, name) in [
        (vec![ALL_ON[0]], "accounts.sign_up"),
        (vec![directory], "accounts.link_url"),
        (
            vec![directory, (ALL_ON[3].0, "https://app.test/#/welcome")],
            "accounts.link_url",
        ),
        (
            vec![smtp("smtp://me:hunter2@mail.invalid")],
            "mail.smtp_url",
        ),
        (
            vec![smtp("smtp://mail.invalid?tls=opportunistic")],
            "mail.smtp_url",
        ),
        (vec![smtp("smtp://127.0.0.1")], "mail.from"),
        (
            vec![
                smtp("smtp://127.0.0.1"),
                ("KALAMDB_MAIL_FROM", ANN),
                directory,
            ],
            "mail.directory",
        ),
        (
            vec![("KALAMDB_ACCOUNTS_ON_DELETE", "app.leaving()")],
            "accounts.on_delete",
        ),
    ] {
        let read = |name: &str| Some(settings.iter().find(|one| one.0 == name)?.1.to_owned());
        let error = Config::load(None, read, &Overrides::default())
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with(&format!("the setting {name} ")) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_routes_are_off_by_default() {
    let node = TestNode::start().await;
    node.create_user("ann", "user").await;
    for (route, body) in [
        ("signup", json!({"email": ANN})),
        ("recover", json!({"email": ANN})),
        ("confirm", json!({"token": ""})),
        ("guest", json!({})),
        ("email", json!({"email": ANN, "password": USER_PASSWORD})),
        (
            "password",
            json!({"password": USER_PASSWORD, "new_password": NEW_PASSWORD}),
        ),
        ("delete", json!({"password": USER_PASSWORD})),
    ] {
        check(
            &post(&node, route, &node.token("ann").await, body).await,
            "403 forbidden permission denied: the setting",
        );
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_link_needs_a_plain_address_and_an_unchanged_account() {
    let mail = Mailbox::new();
    let node = TestNode::start_with(&mail.settings(&[("KALAMDB_JWT_SECRET", JWT_SECRET)])).await;
    for email in [
        "",
        "ann",
        "a@b.test\r\nBcc: c@b.test",
        "\"a@b.test\"@c.test",
        "ä@b.test",
        "A <a@b.test>",
    ] {
        check(
            &post(&node, "signup", "", json!({"email": email})).await,
            "400 invalid_input",
        );
    }
    check(
        &post(
            &node,
            "signup",
            "",
            json!({"email": ANN, "password": USER_PASSWORD}),
        )
        .await,
        "400 invalid_input",
    );
    let foreign = node
        .post("/v1/api/auth/guest")
        .header("sec-fetch-site", "cross-site");
    check(
        &TestResponse::of(foreign.header("origin", "https://other.test")).await,
        "403 forbidden",
    );

    let link = mail.link(&node, "signup", ANN).await;
    let mut expired = claims(&link);
    expired["exp"] = json!(get_current_timestamp() - 1);
    for token in [
        signed(&expired, Algorithm::HS256, JWT_SECRET),
        format!("{link}A"),
        node.token("root").await,
    ] {
        check(&confirm(&node, "", &token).await, "400 invalid_link");
    }
    check(
        &post(&node, "confirm", "", json!({"token": link})).await,
        "400 invalid_input",
    );
    let ann = id(&confirm(&node, "", &link).await);

    let link = mail.link(&node, "recover", ANN).await;
    assert_eq!(user_or_error_code(&node, &link).await, INVALID);
    let other = "other@example.test";
    node.sql_ok("root", &format!("ALTER USER '{ann}' SET EMAIL '{other}'"))
        .await;
    check(&confirm(&node, "", &link).await, "400 invalid_link");
    check(&sign_in(&node, other, USER_PASSWORD).await, "401");

    // An unverified address is free. An administrator gets no link, so the next mail is for someone else.
    let admin = id(&mail.sign_up(&node, other).await);
    node.sql_ok("root", &format!("ALTER USER '{admin}' SET ROLE dba"))
        .await;
    check(
        &post(&node, "recover", "", json!({"email": other})).await,
        "202",
    );
    mail.link(&node, "signup", ANN).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_needs_the_users_own_recent_sign_in() {
    let issuer = Issuer::start().await;
    let mut provider = issuer.setting();
    provider["sign_up_prefix"] = json!("id:");
    provider["allow_exchange"] = json!(true);
    let node = start_with_providers(&json!([provider]), &ALL_ON[1..3]).await;
    let delete = async |token: &str| post(&node, "delete", token, json!({})).await;
    let (root, session) = (node.token("root").await, guest(&node).await);
    check(
        &post(&node, "delete", &root, json!({"password": ROOT_PASSWORD})).await,
        "403 forbidden",
    );
    check(&delete("").await, "401");
    check(
        &delete(&api_key(&node, &format!("'key' FOR '{}'", id(&session))).await).await,
        "403 forbidden",
    );
    let on_behalf = post(&node, "token", &root, json!({"user": id(&session)})).await;
    check(&delete(&access(&on_behalf)).await, "403 forbidden");
    let upgrade = post(&node, "email", &access(&session), json!({"email": ANN})).await;
    check(
        &upgrade,
        "403 forbidden permission denied: the setting `accounts.sign_up`",
    );
    check(&delete(&access(&session)).await, "202");

    let exchange = async |token: &str| access(&post(&node, "exchange", token, json!({})).await);
    let mut old = issuer.claims("1");
    old["auth_time"] = json!(get_current_timestamp() - 600);
    let old = Key::numbered(0).sign(&old);
    check(&delete(&old).await, "403 reauthentication_failed");
    check(
        &delete(&exchange(&old).await).await,
        "403 reauthentication_failed",
    );
    check(&delete(&issuer.token("1")).await, "202");
    check(&delete(&exchange(&issuer.token("2")).await).await, "202");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guests_mails_and_storage_are_limited() {
    let mail = Mailbox::new();
    let node = TestNode::start_with(&mail.settings(&[
        ("KALAMDB_SERVER_TRUSTED_PROXIES", "127.0.0.1"),
        ("KALAMDB_ACCOUNTS_REQUESTS_PER_IP_HOUR", "3"),
        ("KALAMDB_ACCOUNTS_REQUESTS_PER_HOUR", "4"),
        ("KALAMDB_ACCOUNTS_MAILS_PER_ADDRESS_HOUR", "1"),
        ("KALAMDB_ACCOUNTS_GUEST_QUOTA_BYTES", "1000"),
        ("KALAMDB_ACCOUNTS_QUOTA_BYTES", "100000"),
    ]))
    .await;
    let (member, visitor) = (mail.sign_up(&node, ANN).await, guest(&node).await);
    check(
        &post(&node, "signup", "", json!({"email": ANN})).await,
        "202",
    );
    mail.link(&node, "signup", "bob@example.test").await;
    check(
        &post(&node, "recover", "", json!({"email": ANN})).await,
        "429 rate_limited",
    );
    for (host, expected) in [(1, "200"), (1, "200"), (1, "429"), (2, "200"), (3, "429")] {
        let request = node
            .post("/v1/api/auth/guest")
            .header("x-forwarded-for", format!("127.0.0.{host}"));
        check(&TestResponse::of(request).await, expected);
    }

    node.sql_ok(
        "root",
        "CREATE USER TABLE notes (id INT PRIMARY KEY, body TEXT)",
    )
    .await;
    for (session, bytes, code) in [
        (&visitor, 20_000, "QUOTA_EXCEEDED"),
        (&member, 20_000, ""),
        (&member, 200_000, "QUOTA_EXCEEDED"),
    ] {
        let insert = format!("INSERT INTO notes VALUES ({bytes}, repeat('x', {bytes}))");
        assert_eq!(sql(&node, &access(session), &insert).await.code(), code);
    }
    node.stop().await;
}
