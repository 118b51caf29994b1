//! Tests for reconnecting, and for late frames from old sockets and subscriptions.

use super::*;
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

#[test]
fn c3_events_from_an_old_socket_are_ignored() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    let old = harness.connection();
    harness.reconnect();
    harness.take();
    for input in [
        Input::Frame {
            connection: old,
            frame: ack("s").to_string(),
        },
        Input::Closed {
            connection: old,
            code: None,
            reason: "late".into(),
        },
        Input::Opened { connection: old },
        Input::Failed {
            connection: old,
            status: Some(401),
            message: "late".into(),
        },
    ] {
        harness.input(input);
    }
    assert_eq!(harness.take(), []);
    assert_eq!(harness.session.state(), LinkState::Ready);
}

#[test]
fn c3_late_frames_of_a_subscription_do_not_reach_its_successor() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.input(Input::Unsubscribe {
        id: SubscriptionId::new("s"),
    });
    harness.input(Input::Subscribe(subscribe()));
    let sent = harness.sent();
    assert_eq!(
        sent[1],
        json!({"type": "unsubscribe", "subscription_id": "s"})
    );
    assert_eq!(sent[2]["subscription"]["id"], "s~1");
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], false, Some(1)));
    harness.receive(&error("s", "NOT_FOUND"));
    assert_eq!(harness.take(), []);
    harness.receive(&ack("s~1"));
    assert_eq!(harness.event_summaries(), ["fresh"]);
}

#[test]
fn c3_nothing_comes_after_unsubscribe() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.receive(&ack("s"));
    harness.input(Input::Unsubscribe {
        id: SubscriptionId::new("s"),
    });
    harness.take();
    harness.receive(&batch("s", &[1], true, Some(1)));
    harness.receive(&insert("s", 2, 2));
    assert_eq!(harness.take(), []);
    harness.reconnect();
    assert!(
        harness
            .sent()
            .iter()
            .all(|sent| sent["type"] == "authenticate")
    );
}

#[test]
fn an_id_in_use_is_replaced() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.input(Input::Subscribe(subscribe()));
    let kinds: Vec<_> = harness
        .sent()
        .iter()
        .map(|sent| sent["type"].clone())
        .collect();
    assert_eq!(kinds, ["subscribe", "unsubscribe", "subscribe"]);
}

#[test]
fn an_error_ends_the_subscription_that_it_names() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.take();
    harness.receive(&error("other", "NOT_FOUND"));
    assert_eq!(harness.take(), []);
    harness.receive(&error("s", "SUBSCRIPTION_FAILED"));
    match &harness.events()[..] {
        [
            SessionEvent::Subscription {
                event: SubscriptionEvent::Ended(error),
                ..
            },
        ] => {
            assert!(error.is_retryable());
        }
        other => panic!("{other:?}"),
    }
    harness.reconnect();
    assert!(
        harness
            .sent()
            .iter()
            .all(|sent| sent["type"] == "authenticate")
    );
}

#[test]
fn an_error_under_a_reserved_id_ends_no_subscription_of_that_name() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe::new("protocol", "SELECT 1")));
    harness.take();
    harness.receive(&error("protocol", "PROTOCOL"));
    assert!(matches!(
        harness.events()[..],
        [SessionEvent::ServerRefused { .. }]
    ));
}

#[test]
fn c5_a_message_lost_to_the_rate_limit_is_not_waited_for() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.receive(&error("rate_limit", "RATE_LIMIT_EXCEEDED"));
    assert_eq!(harness.session.state(), LinkState::Backoff);
}

#[test]
fn oversized_messages_are_not_sent() {
    let mut harness = Harness::ready();
    let large = "x".repeat(MESSAGE_BYTES_MAX);
    harness.input(Input::Subscribe(Subscribe::new("s", large)));
    let summaries = harness.event_summaries();
    assert!(
        summaries[0].starts_with("ended: the subscription is longer"),
        "{summaries:?}"
    );
    for id in ["", &"x".repeat(NAME_BYTES_MAX + 1)] {
        harness.input(Input::Subscribe(Subscribe::new(id, "SELECT 1")));
        assert!(matches!(
            harness.events()[..],
            [SessionEvent::Subscription {
                event: SubscriptionEvent::Ended(SubscriptionError::InvalidId),
                ..
            }]
        ));
    }
}

#[test]
fn subscriptions_are_bounded() {
    let mut harness = Harness::new();
    for number in 0..=SUBSCRIPTIONS_MAX {
        harness.input(Input::Subscribe(Subscribe::new(
            number.to_string(),
            "SELECT 1",
        )));
    }
    assert!(matches!(
        harness.events()[..],
        [SessionEvent::Subscription {
            event: SubscriptionEvent::Ended(SubscriptionError::TooMany),
            ..
        }]
    ));
}

#[test]
fn a_silent_server_is_pinged_and_then_disconnected() {
    let mut harness = Harness::new();
    harness.connect();
    harness.take();
    harness.wait();
    assert_eq!(harness.sent(), [json!({"type": "ping"})]);
    harness.receive(&json!({"type": "pong"}));
    harness.wait();
    assert_eq!(harness.sent(), [json!({"type": "ping"})]);
    harness.wait();
    match &harness.take()[..] {
        [
            Output::Close { code: 4408, .. },
            Output::Event(SessionEvent::Disconnected {
                reason: DisconnectReason::Silent,
                retry_at: Some(_),
            }),
        ] => {}
        other => panic!("{other:?}"),
    }
}

#[test]
fn addresses_are_tried_in_turn_until_the_attempts_are_used_up() {
    let mut options = SessionOptions::new("ws://one");
    options.urls.push("ws://two".into());
    options.backoff.attempts_max = Some(4);
    let mut harness = Harness::with(options);
    let mut dialled = Vec::new();
    harness.input(Input::Connect);
    while harness.session.state() != LinkState::Closed {
        harness.input(credentials("token"));
        for output in harness.take() {
            if let Output::Dial(dial) = output {
                dialled.push((dial.url, dial.attempt));
            }
        }
        let connection = harness.connection();
        harness.input(Input::Failed {
            connection,
            status: None,
            message: "refused".into(),
        });
        harness.wait();
    }
    let expected = [
        ("ws://one", 0),
        ("ws://two", 1),
        ("ws://one", 2),
        ("ws://two", 3),
    ];
    assert_eq!(
        dialled,
        expected.map(|(url, attempt)| (url.to_owned(), attempt))
    );
    assert!(matches!(
        harness.events().last(),
        Some(SessionEvent::Failed(SessionError::AttemptsExhausted {
            attempts: 4,
            ..
        }))
    ));
    harness.input(Input::Connect);
    assert_eq!(harness.session.state(), LinkState::Asking);
}

#[test]
fn a_lost_connection_is_retried_up_to_the_attempt_limit() {
    for held_ms in [0, 6_000] {
        let mut options = SessionOptions::new("ws://one");
        options.backoff.attempts_max = Some(1);
        let mut harness = Harness::with(options);
        harness.connect();
        harness.now = harness.now.plus_ms(held_ms);
        // The second connection is lost before it becomes stable.
        harness.reconnect();
        let connection = harness.connection();
        harness.input(Input::Closed {
            connection,
            code: None,
            reason: "cut".into(),
        });
        assert!(matches!(
            harness.events().last(),
            Some(SessionEvent::Failed(SessionError::AttemptsExhausted {
                attempts: 1,
                ..
            }))
        ));
    }
}

#[test]
fn without_an_address_the_session_fails() {
    let mut options = SessionOptions::new("");
    options.urls.clear();
    let mut harness = Harness::with(options);
    harness.input(Input::Connect);
    assert_eq!(
        harness.events(),
        [SessionEvent::Failed(SessionError::NoAddress)]
    );
}

#[test]
fn subscriptions_resume_after_disconnect_and_connect() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(subscribe()));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], false, Some(5)));
    harness.input(Input::Disconnect);
    assert_eq!(
        harness.event_summaries(),
        ["fresh", "batch 1", "live", "offline"]
    );
    harness.connect();
    assert_eq!(harness.sent()[1]["subscription"]["options"]["from"], 5);
}
