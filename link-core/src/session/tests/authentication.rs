//! Tests for requesting, sending and renewing credentials, and for rejections.

use super::*;
use crate::message::{Compression, Serialization};
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

const REFUSED: &str = "invalid token";

fn auth_error() -> serde_json::Value {
    json!({"type": "auth_error", "message": REFUSED})
}

fn expiring() -> serde_json::Value {
    json!({"type": "auth_expiring", "expires_at": "2026-01-01T00:00:00Z"})
}

fn credential_requests(bench: &mut Harness) -> Vec<CredentialsReason> {
    bench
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
    let mut bench = Harness::new();
    bench.connect();
    assert_eq!(
        bench.sent(),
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
    let mut bench = Harness::with(options);
    bench.input(Input::Connect);
    bench.input(credentials("secret"));
    match &bench.take()[..] {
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
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    assert_eq!(bench.take(), []);
    bench.receive(&auth_success());
    assert_eq!(bench.session.state(), LinkState::Ready);
}

#[test]
fn c6_rejected_credentials_are_requested_once_more() {
    let mut bench = Harness::new();
    bench.input(Input::Connect);
    bench.input(credentials("stale"));
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    bench.take();
    bench.receive(&auth_error());
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Refused]
    );
    bench.input(credentials("stale too"));
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    bench.take();
    bench.receive(&auth_error());
    assert_eq!(bench.session.state(), LinkState::Closed);
    let message = REFUSED.to_owned();
    assert_eq!(
        bench.events().last(),
        Some(&SessionEvent::Failed(SessionError::CredentialsRefused {
            message
        }))
    );
}

#[test]
fn c6_a_failed_dial_between_two_rejections_does_not_reset_the_count() {
    let mut bench = Harness::new();
    bench.input(Input::Connect);
    bench.input(credentials("stale"));
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    bench.receive(&auth_error());
    bench.input(credentials("stale too"));
    let connection = bench.connection();
    bench.input(Input::Failed {
        connection,
        status: None,
        message: "no route".into(),
    });
    bench.take();
    bench.wait();
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Refused]
    );
    bench.input(credentials("stale again"));
    let connection = bench.connection();
    bench.input(Input::Failed {
        connection,
        status: Some(401),
        message: "Unauthorized".into(),
    });
    assert_eq!(bench.session.state(), LinkState::Closed);
}

#[test]
fn an_authentication_timeout_is_not_a_rejection() {
    let mut bench = Harness::new();
    bench.input(Input::Connect);
    bench.input(credentials("token"));
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    bench.receive(&json!({"type": "auth_error", "message": "Authentication timeout"}));
    assert_eq!(bench.session.state(), LinkState::Backoff);
}

#[test]
fn a_token_is_renewed_on_the_same_socket_and_subscriptions_continue() {
    let mut bench = Harness::ready();
    bench.input(Input::Subscribe(subscribe()));
    bench.receive(&ack("s"));
    bench.receive(&batch("s", &[1], false, Some(5)));
    bench.take();
    bench.receive(&expiring());
    // Two warnings cause only one request.
    bench.receive(&expiring());
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
    bench.input(credentials("fresh"));
    assert_eq!(bench.sent()[0]["token"], "fresh");
    bench.receive(&auth_success());
    assert_eq!(bench.take(), []);
    bench.receive(&insert("s", 2, 6));
    assert_eq!(bench.event_summaries(), ["change 6"]);
}

#[test]
fn repeated_expiry_warnings_are_rate_limited() {
    let mut bench = Harness::ready();
    bench.receive(&expiring());
    bench.input(credentials("short"));
    bench.receive(&auth_success());
    bench.take();
    bench.receive(&expiring());
    assert_eq!(credential_requests(&mut bench), []);
    bench.wait();
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn a_short_lived_token_is_renewed_after_half_of_its_life() {
    // {"iat":1000,"exp":1004}
    const FOUR_SECONDS: &str = "e30.eyJpYXQiOjEwMDAsImV4cCI6MTAwNH0.s";
    let mut bench = Harness::ready();
    bench.receive(&expiring());
    bench.input(credentials(FOUR_SECONDS));
    bench.receive(&auth_success());
    let renewed = bench.now;
    bench.receive(&expiring());
    bench.take();
    bench.wait();
    assert_eq!(bench.now.since_ms(renewed), 2_000);
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn a_temporarily_failed_renewal_is_retried() {
    let mut bench = Harness::ready();
    bench.receive(&expiring());
    bench.input(Input::CredentialsFailed {
        failure: CredentialsFailure::Temporary,
        message: "no network".into(),
    });
    bench.take();
    bench.wait();
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn an_expired_token_is_replaced_immediately() {
    let mut bench = Harness::ready();
    let connection = bench.connection();
    bench.input(Input::Closed {
        connection,
        code: Some(CLOSE_EXPIRED),
        reason: "token expired".into(),
    });
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
    assert_eq!(bench.session.state(), LinkState::Asking);
}

#[test]
fn connections_that_keep_expiring_are_retried_with_backoff() {
    let mut bench = Harness::new();
    bench.connect();
    let connection = bench.connection();
    bench.input(Input::Closed {
        connection,
        code: Some(CLOSE_EXPIRED),
        reason: "token expired".into(),
    });
    assert_eq!(bench.session.state(), LinkState::Backoff);
    bench.take();
    bench.wait();
    assert_eq!(
        credential_requests(&mut bench),
        [CredentialsReason::Expiring]
    );
}

#[test]
fn unrequested_credentials_are_ignored() {
    let mut bench = Harness::ready();
    bench.input(credentials("unasked"));
    assert_eq!(bench.take(), []);
    bench.input(Input::Disconnect);
    bench.take();
    bench.input(credentials("late"));
    assert_eq!(bench.take(), []);
}

#[test]
fn messages_follow_the_serialization_that_was_granted() {
    let options = SessionOptions {
        serialization: Serialization::Msgpack,
        ..SessionOptions::new("ws://server/v1/ws")
    };
    let mut bench = Harness::with(options);
    bench.input(Input::Subscribe(subscribe()));
    bench.input(Input::Connect);
    bench.input(credentials("token"));
    let connection = bench.connection();
    bench.input(Input::Opened { connection });
    let mut success = auth_success();
    success["protocol"]["serialization"] = json!("msgpack");
    bench.receive(&success);
    let sent = bench.take();
    assert!(matches!(
        sent.last(),
        Some(Output::Send {
            frame: Frame::Binary(_),
            ..
        })
    ));
    let frame = Frame::encode(&error("s", "NOT_FOUND"), Serialization::Msgpack);
    bench.input(Input::Frame { connection, frame });
    assert_eq!(bench.event_summaries(), ["ended: NOT_FOUND: no"]);
}
