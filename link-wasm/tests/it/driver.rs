//! Tests that calls to a [`Link`] cause the expected calls to its host.

use kalam_link_wasm::{Host, Link};
use wasm_bindgen::prelude::*;
use wasm_bindgen_test::wasm_bindgen_test as test;

#[wasm_bindgen(module = "/tests/it/host.js")]
extern "C" {
    #[wasm_bindgen(extends = Host)]
    type RecordingHost;

    #[wasm_bindgen(constructor)]
    fn new() -> RecordingHost;

    /// Returns the host's calls since the last `take`, one per line.
    #[wasm_bindgen(method)]
    fn take(this: &RecordingHost) -> String;

    #[wasm_bindgen(method, js_name = advanceTo)]
    fn advance_to(this: &RecordingHost, time: f64);

    #[wasm_bindgen(method)]
    fn deadline(this: &RecordingHost) -> f64;

    #[wasm_bindgen(method, js_name = isAway)]
    fn is_away(this: &RecordingHost) -> bool;
}

const AUTHENTICATED: &str = r#"{"type":"auth_success","user_id":"alice","role":"user","protocol":{"serialization":"json","compression":"none","features":["resync","seq"]}}"#;
const ACKNOWLEDGED: &str = r#"{"type":"subscription_ack","subscription_id":"a","total_rows":0,"batch_control":{"batch_num":0,"has_more":true,"status":"loading","last_seq_id":null},"schema":[{"name":"id","data_type":"BigInt","index":0,"flags":["pk","nn"]},{"name":"body","data_type":"Text","index":1}]}"#;
const LOADED: &str = r#"{"type":"initial_data_batch","subscription_id":"a","rows":[{"id":"9007199254740993","body":"😀","_seq":"4503599627370497"}],"batch_control":{"batch_num":1,"has_more":false,"status":"ready","last_seq_id":4503599627370497}}"#;

struct Harness {
    link: Link,
    host: RecordingHost,
}

impl Harness {
    fn new() -> Self {
        let host = RecordingHost::new();
        let urls = "ws://one/v1/ws\nws://two/v1/ws";
        let same = JsValue::from(&host).unchecked_into();
        let link = Link::new(urls, 0.5, 100.0, 1_000.0, -1, same);
        Self { link, host }
    }

    /// Returns a link that is connected and authenticated.
    fn ready() -> Self {
        let mut harness = Self::new();
        harness.link.connect();
        harness.link.give_token("t".into());
        harness.link.opened(1.0);
        harness.link.frame(1.0, AUTHENTICATED.as_bytes().to_vec());
        assert!(harness.link.ready());
        harness.host.take();
        harness
    }

    fn check(&self, wanted: &[&str]) {
        let calls = self.host.take();
        let calls: Vec<&str> = calls.lines().collect();
        assert_eq!(calls.len(), wanted.len(), "{calls:#?}");
        for (call, wanted) in calls.iter().zip(wanted) {
            assert!(call.starts_with(wanted), "{call}\nis not {wanted}");
        }
    }
}

#[test]
fn a_connection_is_dialled_and_signed_in() {
    let mut harness = Harness::new();
    harness.check(&[]);
    harness.link.connect();
    harness.check(&["ask 0"]);
    harness.link.give_token("t".into());
    harness.check(&["dial 1 ws://one/v1/ws"]);
    harness.link.opened(1.0);
    harness.check(&[r#"send 1 {"type":"authenticate","method":"jwt","token":"t""#]);
    assert!(!harness.link.ready());
    harness.link.frame(1.0, AUTHENTICATED.as_bytes().to_vec());
    harness.check(&[r#"event {"type":"connected","user":"alice","role":"user"}"#]);
    assert!(harness.link.ready());
    harness.link.disconnect();
    harness.check(&["close 1 1000", r#"event {"type":"disconnected""#]);
}

#[test]
fn i6_rows_are_passed_verbatim_and_edits_by_index() {
    let mut harness = Harness::ready();
    harness
        .link
        .live("a", "SELECT * FROM chat.messages".into(), None, None)
        .expect("there are no parameters to reject");
    harness.check(&[r#"send 1 {"type":"subscribe","subscription":{"id":"a""#]);
    harness.link.frame(1.0, ACKNOWLEDGED.as_bytes().to_vec());
    harness.check(&[r#"event {"id":"a","type":"subscription_ack","resumed":false"#]);
    harness.link.frame(1.0, LOADED.as_bytes().to_vec());
    harness.check(&[
        r#"event {"id":"a","type":"live"}"#,
        r#"event {"type":"rows","id":"a","status":"live","reset":[{"id":"9007199254740993","body":"😀","_seq":"4503599627370497"}]}"#,
    ]);
    let change = r#"{"type":"change","subscription_id":"a","change_type":"insert","rows":[{"id":"-9","body":null,"_seq":"4503599627370498"}],"seq":4503599627370498}"#;
    harness.link.frame(1.0, change.as_bytes().to_vec());
    harness.check(&[
        r#"event {"type":"rows","id":"a","status":"live","edits":[[1,0,{"id":"-9","body":null,"_seq":"4503599627370498"}]]}"#,
    ]);
}

#[test]
fn unselected_key_and_order_columns_are_reported_with_their_types() {
    let mut harness = Harness::ready();
    harness
        .link
        .live("a", "SELECT body FROM t ORDER BY at".into(), None, None)
        .expect("there are no parameters to reject");
    harness.host.take();
    let acknowledged = r#"{"type":"subscription_ack","subscription_id":"a","total_rows":0,"batch_control":{"batch_num":0,"has_more":true,"status":"loading","last_seq_id":null},"schema":[{"name":"body","data_type":"Text","index":0}],"key":[{"name":"id","data_type":"BigInt"}],"order_by":[{"column":"at","data_type":"Timestamp","descending":false,"nulls_first":false},{"column":"_seq","data_type":"BigInt","descending":false,"nulls_first":false}]}"#;
    harness.link.frame(1.0, acknowledged.as_bytes().to_vec());
    let calls = harness.host.take();
    let others = r#""others":[{"name":"id","data_type":"BigInt","index":0},{"name":"at","data_type":"Timestamp","index":0}]"#;
    assert!(calls.contains(others), "{calls}");
}

#[test]
fn a_lost_connection_fails_over_to_the_next_url_and_resumes() {
    let mut harness = Harness::ready();
    harness
        .link
        .live("a", "SELECT * FROM chat.messages".into(), None, None)
        .expect("there are no parameters to reject");
    harness.link.frame(1.0, ACKNOWLEDGED.as_bytes().to_vec());
    harness.link.frame(1.0, LOADED.as_bytes().to_vec());
    harness.host.take();
    harness.link.closed(1.0, None, "cut".into());
    harness.check(&[
        r#"event {"id":"a","type":"offline"}"#,
        r#"event {"type":"rows","id":"a","status":"offline","edits":[]}"#,
        r#"event {"type":"disconnected","message":"connection closed: cut","retry_at":"#,
    ]);
    harness.host.advance_to(harness.host.deadline());
    harness.link.timer();
    harness.check(&["ask 0"]);
    harness.link.give_token("t".into());
    harness.check(&["dial 2 ws://two/v1/ws"]);
    harness.link.opened(2.0);
    harness.host.take();
    harness.link.frame(2.0, AUTHENTICATED.as_bytes().to_vec());
    let calls = harness.host.take();
    assert!(calls.contains(r#""from":4503599627370497"#), "{calls}");
}

#[test]
fn only_a_disconnected_link_is_away() {
    let mut harness = Harness::ready();
    assert!(!harness.host.is_away());
    // The link is reconnecting, so it is not away.
    harness.link.closed(1.0, None, "cut".into());
    assert!(!harness.host.is_away());
    harness.link.disconnect();
    assert!(harness.host.is_away());
}

#[test]
fn parameters_must_be_an_array() {
    let mut harness = Harness::ready();
    let refused =
        harness
            .link
            .subscribe("a", "SELECT 1".into(), Some("{}".into()), None, None, None);
    assert!(refused.is_err());
}
