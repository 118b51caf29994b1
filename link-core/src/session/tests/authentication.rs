//! Tests for requesting, sending and renewing credentials, and for rejections.

use super::*;
use crate::message::{Compression, Serialization};
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

const REJECTED: &str = "invalid token";

fn auth_error() -> serde_json::Value {
    json!({"type": "auth_error", "message": REJECTED})
}

fn expiring() -> serde_json::Value {
    json!({"type": "auth_expiring", "expires_at": "2026-01-01T00:00:00Z"})
}

fn credential_requests(harness: &mut Harness) -> Vec<CredentialsReason> {
    harness
        .take()
        .into_iter()
        .filter_map(|output| match output {
            Output::NeedCredentials(reason) => Some(reason),
            _ => None,
        })
        .collect()
}

#[test]
fn the_first_message_requests_all_features() {
    let mut harness = Harness::new();
    harness.connect();
    assert_eq!(
        harness.sent(),
        [
            json!({"type": "authenticate", "method": "jwt", "token": "token", "protocol":
            {"serialization": "json", "compression": "none", "features": ["resync", "auth_expiring", "pong", "seq", "commits"]}})
        ]
    );
}

#[test]
fn a_token_can_be_sent_in_the_upgrade_request() {
    let options = SessionOptions {
        authenticate_by: AuthenticateBy::Upgrade,
        serialization: Serialization::Msgpack,
        compression: Compression::Gzip,
        ..SessionOptions::new("ws://server/v1/ws")
    };
    let mut harness = Harness::with(options);
    harness.input(Input::Connect);
    harness.input(credentials("secret"));
    match &harness.take()[..] {
        [
            Output::NeedCredentials(CredentialsReason::Connect),
            Output::Dial(dial),
        ] => {
            assert_eq!(dial.bearer.as_deref(), Some("secret"));
            assert_eq!(
                dial.url,
                "ws://server/v1/ws?serialization=msgpack&compression=gzip&features=resync,auth_expiring,pong,seq,commits"
            );
            assert!(!format!("{dial:?}").contains("secret"));
        }
        other => panic!("{other:?}"),
    }
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    assert_eq!(harness.take(), []);
    harness.receive(&auth_success());
    assert_eq!(harness.session.state(), LinkState::Ready);
}

#[test]
fn c6_rejected_credentials_are_requested_once_more() {
    let mut harness = Harness::new();
    harness.input(Input::Connect);
    harness.input(credentials("stale"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    harness.take();
    harness.receive(&auth_error());
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Refused]
    );
    harness.input(credentials("stale too"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    harness.take();
    harness.receive(&auth_error());
    assert_eq!(harness.session.state(), LinkState::Closed);
    let message = REJECTED.to_owned();
    assert_eq!(
        harness.events().last(),
        Some(&SessionEvent::Failed(SessionError::CredentialsRefused {
            message
        }))
    );
}

#[test]
fn c6_a_failed_dial_between_two_rejections_does_not_reset_the_count() {
    let mut harness = Harness::new();
    harness.input(Input::Connect);
    harness.input(credentials("stale"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    harness.receive(&auth_error());
    harness.input(credentials("stale too"));
    let connection = harness.connection();
    harness.input(Input::Failed {
        connection,
        status: None,
        message: "no route".into(),
    });
    harness.take();
    harness.wait();
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Refused]
    );
    harness.input(credentials("stale again"));
    let connection = harness.connection();
    harness.input(Input::Failed {
        connection,
        status: Some(401),
        message: "Unauthorized".into(),
    });
    assert_eq!(harness.session.state(), LinkState::Closed);
}

#[test]
fn an_authentication_timeout_is_not_a_rejection() {
    let mut harness = Harness::new();
    harness.input(Input::Connect);
    harness.input(credentials("token"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    harness.receive(&json!({"type": "auth_error", "message": "Authentication timeout"}));
    assert_eq!(harness.session.state(), LinkState::Backoff);
}

#[test]
fn a_token_is_renewed_on_the_same_socket_and_subscriptions_continue() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], false, Some(5)));
    harness.take();
    harness.receive(&expiring());
    // Two warnings cause only one request.
    harness.receive(&expiring());
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
    harness.input(credentials("fresh"));
    assert_eq!(harness.sent()[0]["token"], "fresh");
    harness.receive(&auth_success());
    assert_eq!(harness.take(), []);
    harness.receive(&insert("s", 2, 6));
    assert_eq!(harness.event_summaries(), ["change 6"]);
}

#[test]
fn repeated_expiry_warnings_are_rate_limited() {
    let mut harness = Harness::ready();
    harness.receive(&expiring());
    harness.input(credentials("short"));
    harness.receive(&auth_success());
    harness.take();
    harness.receive(&expiring());
    assert_eq!(credential_requests(&mut harness), []);
    harness.wait();
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn a_short_lived_token_is_renewed_after_half_of_its_life() {
    // {"iat":1000,"exp":1004}
    const FOUR_SECONDS: &str = "e30.eyJpYXQiOjEwMDAsImV4cCI6MTAwNH0.s";
    let mut harness = Harness::ready();
    harness.receive(&expiring());
    harness.input(credentials(FOUR_SECONDS));
    harness.receive(&auth_success());
    let renewed = harness.now;
    harness.receive(&expiring());
    harness.take();
    harness.wait();
    assert_eq!(harness.now.since_ms(renewed), 2_000);
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn a_temporarily_failed_renewal_is_retried() {
    let mut harness = Harness::ready();
    harness.receive(&expiring());
    harness.input(Input::CredentialsFailed {
        failure: CredentialsFailure::Temporary,
        message: "no network".into(),
    });
    harness.take();
    harness.wait();
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn an_expired_token_is_replaced_immediately() {
    let mut harness = Harness::ready();
    let connection = harness.connection();
    harness.input(Input::Closed {
        connection,
        code: Some(CLOSE_EXPIRED),
        reason: "token expired".into(),
    });
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
    assert_eq!(harness.session.state(), LinkState::Asking);
}

#[test]
fn connections_that_keep_expiring_are_retried_with_backoff() {
    let mut harness = Harness::new();
    harness.connect();
    let connection = harness.connection();
    harness.input(Input::Closed {
        connection,
        code: Some(CLOSE_EXPIRED),
        reason: "token expired".into(),
    });
    assert_eq!(harness.session.state(), LinkState::Backoff);
    harness.take();
    harness.wait();
    assert_eq!(
        credential_requests(&mut harness),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn unrequested_credentials_are_ignored() {
    let mut harness = Harness::ready();
    harness.input(credentials("unasked"));
    assert_eq!(harness.take(), []);
    harness.input(Input::Disconnect);
    harness.take();
    harness.input(credentials("late"));
    assert_eq!(harness.take(), []);
}

#[test]
fn messages_follow_the_serialization_that_was_granted() {
    let options = SessionOptions {
        serialization: Serialization::Msgpack,
        ..SessionOptions::new("ws://server/v1/ws")
    };
    let mut harness = Harness::with(options);
    harness.input(Input::Subscribe(subscribe()));
    harness.input(Input::Connect);
    harness.input(credentials("token"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    let mut success = auth_success();
    success["protocol"]["serialization"] = json!("msgpack");
    harness.receive(&success);
    let sent = harness.take();
    assert!(matches!(
        sent.last(),
        Some(Output::Send {
            frame: Frame::Binary(_),
            ..
        })
    ));
    let frame = Frame::encode(&error("s", "NOT_FOUND"), Serialization::Msgpack);
    harness.input(Input::Frame { connection, frame });
    assert_eq!(harness.event_summaries(), ["ended: NOT_FOUND: no"]);
}
