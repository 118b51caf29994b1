//! Tests for subscriptions whose rows the session maintains.

use super::*;
use crate::live_rows::LiveStatus;
#[cfg(target_arch = "wasm32")]
use wasm_bindgen_test::wasm_bindgen_test as test;

fn live(ids: &[u64]) -> Harness {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe {
        delivery: Delivery::Rows,
        ..subscribe()
    }));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", ids, false, Some(10)));
    harness.take();
    harness
}

#[test]
fn the_application_is_notified_when_rows_change() {
    let mut harness = live(&[2, 1]);
    assert_eq!(harness.ids(), ["1", "2"]);
    assert_eq!(harness.status(), LiveStatus::Live);
    harness.receive(&insert("s", 3, 11));
    assert_eq!(harness.event_summaries(), ["rows"]);
    harness.receive(&delete("s", 1, 12));
    assert_eq!(harness.ids(), ["2", "3"]);
    harness.take();
    // Deleting a row that is not present changes nothing.
    harness.receive(&delete("s", 9, 13));
    assert_eq!(harness.take(), []);
}

#[test]
fn a_query_that_a_schema_change_breaks_waits_for_its_repair() {
    let mut harness = live(&[1, 2]);
    harness.receive(&error("s", "INVALID_SQL"));
    let request = harness.sent().pop().unwrap();
    assert_eq!(request["waits_for_schema"], true);
    assert_eq!(request["subscription"]["options"].get("from"), None);
    assert!(harness.ids().is_empty());
    harness.reconnect();
    assert_eq!(harness.sent().pop().unwrap()["waits_for_schema"], true);
    assert_eq!(harness.status(), LiveStatus::Failed);
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[3], false, Some(20)));
    assert_eq!(harness.ids(), ["3"]);
    assert_eq!(harness.status(), LiveStatus::Live);
}

#[test]
fn a_query_that_is_opened_before_its_table_exists_waits_for_it() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe {
        delivery: Delivery::Rows,
        ..subscribe()
    }));
    harness.receive(&error("s", "NOT_FOUND"));
    assert_eq!(harness.sent().pop().unwrap()["waits_for_schema"], true);
    assert_eq!(harness.status(), LiveStatus::Failed);
    harness.reconnect();
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[3], false, Some(20)));
    assert_eq!(harness.ids(), ["3"]);
    assert_eq!(harness.status(), LiveStatus::Live);
}

#[test]
fn an_error_ends_a_suspended_query() {
    let mut harness = live(&[1]);
    harness.receive(&error("s", "NOT_FOUND"));
    assert_eq!(harness.event_summaries(), ["suspended", "rows"]);
    harness.take();
    harness.receive(&error("s~1", "NOT_FOUND"));
    assert!(harness.sent().is_empty());
}

#[test]
fn a_resume_has_the_checksum_of_complete_rows() {
    let mut harness = live(&[1, 2]);
    harness.reconnect();
    assert_eq!(harness.sent().last().unwrap()["seq_sum"], 3);
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[11], true, Some(11)));
    harness.reconnect();
    assert_eq!(harness.sent().last().unwrap().get("seq_sum"), None);
}

#[test]
fn c4_obsolete_rows_stay_until_the_next_snapshot_is_complete() {
    let mut harness = live(&[1, 2]);
    harness.receive(&resync("s"));
    harness.receive(&ack("s"));
    assert_eq!(harness.status(), LiveStatus::CatchingUp);
    harness.receive(&batch("s", &[5], true, Some(11)));
    assert_eq!(harness.ids(), ["1", "2"]);
    // The new snapshot is interrupted and resumed, and stays invisible throughout.
    harness.reconnect();
    assert_eq!(
        harness.sent().last().unwrap()["subscription"]["options"]["from"],
        11
    );
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[6], true, Some(12)));
    assert_eq!(harness.ids(), ["1", "2"]);
    harness.take();
    harness.receive(&batch("s", &[7], false, Some(13)));
    assert_eq!(harness.ids(), ["5", "6", "7"]);
    assert_eq!(harness.event_summaries(), ["live", "rows"]);
}

#[test]
fn the_rows_of_one_user_are_not_shown_to_the_next() {
    let mut harness = live(&[1, 2]);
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
    harness.take();
    let mut success = auth_success();
    success["user_id"] = json!("ben");
    success["user"] = json!("ben");
    harness.receive(&success);
    assert_eq!(harness.ids(), [""; 0]);
    assert_eq!(harness.status(), LiveStatus::Loading);
    let sent = harness.sent();
    assert_eq!(
        sent.last().unwrap()["subscription"]["options"]["from"],
        json!(null)
    );
}

#[test]
fn c4_a_window_is_replaced_as_a_whole() {
    let mut harness = live(&[1, 2]);
    let mut window = ack("s");
    window["limit"] = json!(2);
    harness.receive(&window);
    harness.receive(&batch("s", &[3, 4], false, Some(11)));
    let connection = harness.connection();
    harness.input(Input::Closed {
        connection,
        code: None,
        reason: "cut".into(),
    });
    assert_eq!(harness.status(), LiveStatus::Offline);
    harness.connect();
    harness.receive(&window);
    harness.receive(&batch("s", &[5], true, None));
    assert_eq!(harness.ids(), ["3", "4"]);
    assert_eq!(harness.status(), LiveStatus::CatchingUp);
    harness.receive(&batch("s", &[6], false, Some(20)));
    assert_eq!(harness.ids(), ["5", "6"]);
}

#[test]
fn the_first_rows_are_shown_as_they_come() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe {
        delivery: Delivery::Rows,
        ..subscribe()
    }));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[1], true, Some(1)));
    assert_eq!(harness.ids(), ["1"]);
    assert_eq!(harness.status(), LiveStatus::Loading);
}

#[test]
fn rows_of_a_failed_subscription_stay_readable_until_unsubscribe() {
    let mut harness = live(&[1]);
    harness.receive(&error("s", "SUBSCRIPTION_KILLED"));
    assert_eq!(
        harness.event_summaries(),
        ["ended: SUBSCRIPTION_KILLED: no", "rows"]
    );
    assert_eq!(
        (harness.ids(), harness.status()),
        (vec!["1".to_owned()], LiveStatus::Failed)
    );
    harness.reconnect();
    assert!(
        harness
            .sent()
            .iter()
            .all(|sent| sent["type"] == "authenticate")
    );
    let id = SubscriptionId::new("s");
    harness.input(Input::Unsubscribe { id: id.clone() });
    assert!(harness.session.rows(&id).is_none());
}

#[test]
fn stream_rows_expire_by_the_server_clock() {
    let mut harness = Harness::ready();
    harness.input(Input::Subscribe(Subscribe {
        delivery: Delivery::Rows,
        ..subscribe()
    }));
    let created_ms = 1_767_225_600_000;
    let mut stream = ack("s");
    stream["ttl_ms"] = json!(5_000);
    stream["server_time_ms"] = json!(created_ms + 1_000);
    harness.receive(&stream);
    let seq = crate::ids::SeqId::at_time(created_ms).0;
    harness.receive(&batch("s", &[seq], false, Some(seq)));
    harness.take();
    let begin = harness.now;
    harness.wait();
    assert_eq!(harness.now, begin.plus_ms(4_000));
    assert_eq!(harness.event_summaries(), ["rows"]);
    assert_eq!(harness.ids(), [""; 0]);
}

fn partial(mut change: serde_json::Value) -> serde_json::Value {
    change["more"] = true.into();
    change
}

#[test]
fn a_commit_is_visible_only_when_it_is_complete() {
    for end in [
        delete("s", 9, 13),
        serde_json::json!({"type": "commit", "subscription_id": "s"}),
    ] {
        let mut harness = live(&[1, 2]);
        harness.receive(&partial(delete("s", 1, 11)));
        harness.receive(&partial(insert("s", 3, 12)));
        assert_eq!(harness.ids(), ["1", "2"]);
        harness.receive(&end);
        assert_eq!(harness.ids(), ["2", "3"]);
        assert_eq!(harness.event_summaries(), ["rows"]);
    }
}

#[test]
fn an_interrupted_commit_is_visible_after_the_resume() {
    let mut harness = live(&[1, 2]);
    harness.receive(&partial(delete("s", 1, 11)));
    harness.reconnect();
    harness.receive(&ack("s"));
    harness.receive(&delete("s", 2, 12));
    harness.receive(&batch("s", &[3], true, Some(13)));
    assert_eq!(harness.ids(), ["1", "2"]);
    harness.receive(&batch("s", &[4], false, Some(14)));
    assert_eq!(harness.ids(), ["3", "4"]);
}

#[test]
fn a_partial_commit_is_discarded_on_resync() {
    let mut harness = live(&[1]);
    harness.receive(&partial(insert("s", 2, 11)));
    harness.receive(&resync("s"));
    harness.receive(&ack("s"));
    harness.receive(&batch("s", &[3], false, Some(14)));
    assert_eq!(harness.ids(), ["3"]);
}
