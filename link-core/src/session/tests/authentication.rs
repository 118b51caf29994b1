//! Tests for requesting, sending and renewing credentials, and for rejections.

use super::*;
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
fn the_first_message_has_the_credentials() {
    let mut harness = Harness::new();
    harness.connect();
    assert_eq!(
        harness.sent(),
        [json!({"type": "authenticate", "method": "jwt", "token": "token"})]
    );
}

#[test]
fn a_server_that_confirms_no_features_is_too_old() {
    let mut harness = Harness::new();
    open_socket(&mut harness);
    let mut success = auth_success();
    success["protocol"] = json!({"serialization": "json", "compression": "none"});
    let (connection, frame) = (harness.connection(), success.to_string());
    harness.input(Input::Frame { connection, frame });
    let events = format!("{:?}", harness.events());
    assert!(events.contains("upgrade the server"), "{events}");
    assert_eq!(harness.session.state(), LinkState::Backoff);
}

#[test]
fn a_token_can_be_sent_in_the_upgrade_request() {
    let options = SessionOptions {
        authenticate_by: AuthenticateBy::Upgrade,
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
            assert_eq!(dial.url, "ws://server/v1/ws");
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

/// Opens a socket, and returns the type and the subscription id of each message that is sent before any response.
fn open_socket(harness: &mut Harness) -> Vec<String> {
    harness.input(Input::Connect);
    harness.input(credentials("token"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    sent_names(harness)
}

fn sent_names(harness: &mut Harness) -> Vec<String> {
    let name = |message: serde_json::Value| {
        let id = [&message["subscription"]["id"], &message["subscription_id"]];
        let words = [&message["type"]].into_iter().chain(id);
        Vec::from_iter(words.filter_map(serde_json::Value::as_str)).join(" ")
    };
    harness.sent().into_iter().map(name).collect()
}

#[test]
fn a_new_subscription_follows_the_credentials_and_a_resumed_one_waits() {
    let mut harness = Harness::new();
    harness.input(Input::Subscribe(subscribe()));
    assert_eq!(open_socket(&mut harness), ["authenticate", "subscribe s"]);
    harness.receive(&auth_success());
    assert!(harness.sent().is_empty());
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], false, Some(1)));
    assert_eq!(harness.event_summaries(), ["fresh", "batch 1", "live"]);

    harness.input(Input::Disconnect);
    assert_eq!(open_socket(&mut harness), ["authenticate"]);
    harness.receive(&auth_success());
    assert_eq!(sent_names(&mut harness), ["subscribe s"]);
}

#[test]
fn rejected_credentials_send_the_subscription_again_without_an_event() {
    let mut harness = Harness::new();
    harness.input(Input::Subscribe(subscribe()));
    open_socket(&mut harness);
    harness.receive(&auth_error());
    assert!(harness.event_summaries().is_empty());
    assert_eq!(open_socket(&mut harness), ["authenticate", "subscribe s"]);
}

#[test]
fn a_subscription_can_be_replaced_before_the_credentials_are_accepted() {
    let mut harness = Harness::new();
    harness.input(Input::Subscribe(subscribe()));
    open_socket(&mut harness);
    harness.input(Input::Subscribe(subscribe()));
    assert_eq!(sent_names(&mut harness), ["unsubscribe s", "subscribe s~1"]);
    harness.receive(&auth_success());
    harness.receive(&ack("s"));
    assert!(harness.event_summaries().is_empty());
    harness.receive(&ack("s~1"));
    assert_eq!(harness.event_summaries(), ["fresh"]);
}
