//! Tests for the resume point of a subscription, and for deduplicating changes after a reconnect.

use super::*;
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

/// Returns the options of the last `subscribe` message.
fn options(harness: &mut Harness) -> serde_json::Value {
    let sent = harness.sent();
    let subscribe = sent.iter().rfind(|sent| sent["type"] == "subscribe");
    subscribe.expect("the session has sent a subscription")["subscription"]["options"].clone()
}

fn resume_point(harness: &Harness) -> Option<SeqId> {
    harness.session.resume_point(&SubscriptionId::new("s"))
}

fn subscribed(options: SubscribeOptions) -> Harness {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe {
        options,
        ..subscribe()
    }));
    harness
}

fn loading() -> Harness {
    let mut harness = subscribed(SubscribeOptions {
        batch_size: Some(2),
        last_rows: Some(9),
        from: None,
    });
    harness.receive(&ack("s"));
    harness
}

fn ordered() -> serde_json::Value {
    let mut ack = ack("s");
    ack["order_by"] =
        json!([{"column": "id", "data_type": "BigInt", "descending": true, "nulls_first": false}]);
    ack
}

fn reconnect_with(harness: &mut Harness, success: &serde_json::Value) {
    let connection = harness.connection();
    harness.input(Input::Closed {
        connection,
        code: None,
        reason: "cut".into(),
    });
    harness.wait();
    harness.input(credentials("token"));
    let connection = harness.connection();
    harness.input(Input::Opened { connection });
    harness.receive(success);
}

#[test]
fn i6_a_resume_point_is_used_only_in_its_own_history() {
    let mut harness = loading();
    harness.receive(&batch("s", &[1, 2], false, Some(2)));
    let mut success = auth_success();
    success["history"] = json!("restored");
    reconnect_with(&mut harness, &success);
    let fresh = json!({"batch_size": 2, "last_rows": 9});
    assert_eq!(options(&mut harness), fresh);

    let mut harness = subscribed(SubscribeOptions::default());
    reconnect_with(&mut harness, &success);
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], false, Some(1)));
    reconnect_with(&mut harness, &success);
    assert_eq!(options(&mut harness)["from"], 1);
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({}));
}

#[test]
fn options_are_sent_even_if_there_are_none() {
    assert_eq!(
        options(&mut subscribed(SubscribeOptions::default())),
        json!({})
    );
}

#[test]
fn without_a_batch_the_load_restarts_with_its_original_options() {
    let mut harness = loading();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9})
    );
    harness.reconnect();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9})
    );
}

#[test]
fn i6_a_load_in_seq_order_resumes_after_its_last_batch() {
    let mut harness = loading();
    harness.receive(&batch("s", &[1, 2], true, Some(2)));
    harness.receive(&batch("s", &[3, 4], true, Some(4)));
    harness.reconnect();
    // `last_rows` is still sent, in case the server has to resync.
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9, "from": 4})
    );
}

#[test]
fn i6_a_live_subscription_resumes_after_its_last_change() {
    let mut harness = loading();
    harness.receive(&batch("s", &[1, 2], false, Some(10)));
    harness.reconnect();
    assert_eq!(options(&mut harness)["from"], 10);
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[], false, Some(10)));
    harness.receive(&insert("s", 3, 12));
    harness.receive(&delete("s", 1, 15));
    harness.reconnect();
    assert_eq!(options(&mut harness)["from"], 15);
}

#[test]
fn i6_a_duplicate_change_is_ignored() {
    let mut harness = loading();
    harness.receive(&batch("s", &[1], false, Some(10)));
    harness.receive(&insert("s", 2, 11));
    harness.take();
    for seq in [9, 10, 11] {
        harness.receive(&insert("s", 2, seq));
    }
    assert_eq!(harness.event_summaries(), [""; 0]);
    harness.receive(&insert("s", 2, 12));
    assert_eq!(harness.event_summaries(), ["change 12"]);
}

#[test]
fn c1_deletes_of_a_resumed_load_do_not_move_the_resume_point() {
    let mut harness = loading();
    harness.receive(&batch("s", &[1, 2], false, Some(10)));
    harness.reconnect();
    harness.receive(&ack("s"));
    harness.take();
    harness.receive(&delete("s", 1, 18));
    assert_eq!(harness.event_summaries(), ["change 18"]);
    assert_eq!(resume_point(&harness), Some(SeqId(10)));
    harness.reconnect();
    assert_eq!(options(&mut harness)["from"], 10);
    harness.receive(&ack("s"));
    harness.receive(&delete("s", 1, 18));
    harness.receive(&batch("s", &[12], true, Some(20)));
    harness.receive(&delete("s", 2, 25));
    harness.reconnect();
    assert_eq!(options(&mut harness)["from"], 20);
}

#[test]
fn c1_a_partial_sorted_load_cannot_be_resumed() {
    let mut harness = loading();
    // A second acknowledgement means that the server has restarted the subscription.
    harness.receive(&ordered());
    harness.receive(&batch("s", &[9, 8], true, None));
    harness.reconnect();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9})
    );
    harness.receive(&ordered());
    // This holds even if the server reports a batch's last sequence number.
    harness.receive(&batch("s", &[9, 8], true, Some(9)));
    harness.reconnect();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9})
    );
    harness.receive(&ordered());
    harness.receive(&batch("s", &[9, 8], true, None));
    harness.receive(&batch("s", &[1], false, Some(20)));
    harness.reconnect();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9, "from": 20})
    );
    // A resumed load is in sequence order, regardless of ORDER BY.
    harness.receive(&ordered());
    harness.receive(&batch("s", &[21], true, Some(21)));
    harness.reconnect();
    assert_eq!(options(&mut harness)["from"], 21);
}

#[test]
fn i6_a_window_is_always_reloaded_and_receives_every_change() {
    let mut harness = loading();
    let mut window = ack("s");
    window["limit"] = json!(2);
    harness.receive(&window);
    harness.receive(&batch("s", &[1, 2], false, Some(10)));
    harness.take();
    // In a single commit, one row leaves the window and an older row enters it.
    harness.receive(&delete("s", 1, 11));
    harness.receive(&insert("s", 3, 11));
    assert_eq!(harness.event_summaries(), ["change 11", "change 11"]);
    assert_eq!(resume_point(&harness), None);
    harness.reconnect();
    assert_eq!(
        options(&mut harness),
        json!({"batch_size": 2, "last_rows": 9})
    );
    harness.receive(&window);
    assert_eq!(harness.event_summaries(), ["fresh"]);
}

#[test]
fn i6_without_initial_rows_the_acknowledgement_is_the_resume_point() {
    let mut harness = subscribed(SubscribeOptions {
        last_rows: Some(0),
        ..SubscribeOptions::default()
    });
    let mut ready = ack("s");
    ready["batch_control"] =
        json!({"batch_num": 0, "has_more": false, "status": "ready", "last_seq_id": 30});
    harness.receive(&ready);
    assert_eq!(harness.event_summaries(), ["fresh", "live"]);
    harness.receive(&insert("s", 1, 30));
    assert_eq!(harness.event_summaries(), [""; 0]);
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({"last_rows": 0, "from": 30}));
}

#[test]
fn i6_a_load_from_a_seq_keeps_the_earlier_rows() {
    let from = SubscribeOptions {
        from: Some(SeqId(5)),
        last_rows: Some(9),
        ..SubscribeOptions::default()
    };
    let mut harness = subscribed(from);
    harness.receive(&ack("s"));
    assert_eq!(harness.event_summaries(), ["resumed"]);
    // The connection is lost before anything arrives, so the subscription resumes from the same point.
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({"last_rows": 9, "from": 5}));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[6], false, Some(6)));
    assert_eq!(harness.event_summaries(), ["resumed", "batch 1", "live"]);
    // The server restarts the subscription on its own, which invalidates the resume point.
    harness.receive(&ack("s"));
    assert_eq!(harness.event_summaries(), ["fresh"]);
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({"last_rows": 9}));
}

#[test]
fn i6_after_a_resync_everything_is_loaded_again() {
    let mut harness = subscribed(SubscribeOptions {
        from: Some(SeqId(5)),
        ..SubscribeOptions::default()
    });
    assert_eq!(options(&mut harness), json!({"from": 5}));
    assert_eq!(resume_point(&harness), Some(SeqId(5)));
    harness.receive(&resync("s"));
    // This message is ignored because it precedes the acknowledgement.
    harness.receive(&insert("s", 1, 50));
    harness.receive(&batch("s", &[1], true, Some(50)));
    assert_eq!(harness.event_summaries(), ["resync"]);
    assert_eq!(resume_point(&harness), None);
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({}));
    harness.receive(&resync("s"));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], true, Some(3)));
    assert_eq!(harness.event_summaries(), ["resync", "fresh", "batch 1"]);
    harness.reconnect();
    assert_eq!(options(&mut harness), json!({"from": 3}));
}

#[test]
fn the_next_batch_is_requested_when_one_arrives() {
    let mut harness = loading();
    harness.take();
    harness.receive(&batch("s", &[1], true, Some(1)));
    assert_eq!(
        harness.sent(),
        [json!({"type": "next_batch", "subscription_id": "s", "last_seq_id": 1})]
    );
    harness.receive(&batch("s", &[2], false, Some(9)));
    assert_eq!(harness.sent(), [json!(null); 0]);
}

#[test]
fn c8_a_paused_load_continues_on_resume() {
    let id = SubscriptionId::new("s");
    let mut harness = loading();
    harness.input(Input::Pause { id: id.clone() });
    harness.take();
    harness.receive(&batch("s", &[1], true, Some(1)));
    assert_eq!(harness.sent(), [json!(null); 0]);
    harness.input(Input::Resume { id: id.clone() });
    harness.input(Input::Resume { id: id.clone() });
    assert_eq!(
        harness.sent(),
        [json!({"type": "next_batch", "subscription_id": "s", "last_seq_id": 1})]
    );
    // A batch request that was deferred on a lost connection is not sent on the next one.
    harness.input(Input::Pause { id: id.clone() });
    harness.receive(&batch("s", &[2], true, Some(2)));
    harness.reconnect();
    harness.take();
    harness.input(Input::Resume { id });
    assert_eq!(harness.sent(), [json!(null); 0]);
}

use crate::ids::SeqId;
use crate::message::SubscribeOptions;
