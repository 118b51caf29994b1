use kalam_engine::{Engine, EngineOptions};
use kalam_executor::{Executor, Limits, RequestMeta, ServerFacts};
use kalam_link_core::http::SqlRequest;
use kalam_link_core::{Role, UserId};
use kalam_model::Caller;
use kalam_store::Store;
use proptest::prelude::*;

use super::*;

/// Returns the bytes that the next write would send.
fn next(send_queue: &SendQueue) -> Vec<u8> {
    let mut slices = [IoSlice::new(&[]); SLICES_MAX];
    let count = send_queue.slices(&mut slices);
    assert!(slices[..count].iter().all(|slice| !slice.is_empty()));
    slices[..count]
        .iter()
        .flat_map(|slice| slice.to_vec())
        .collect()
}

proptest! {
    #[test]
    fn partial_writes_keep_the_byte_order(
        payloads in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..100),
        taken in prop::collection::vec(1_usize..3_000, 1..20),
    ) {
        let mut send_queue = SendQueue::default();
        let mut expected = Vec::new();
        for payload in payloads {
            let (header, length) = header(FrameKind::Text, payload.len());
            expected.extend_from_slice(&header[..length]);
            expected.extend_from_slice(&payload);
            send_queue.push(FrameKind::Text, payload);
        }
        let mut sent = Vec::new();
        let mut taken = taken.into_iter().cycle();
        while !send_queue.is_empty() {
            prop_assert_eq!(send_queue.bytes(), expected.len() - sent.len());
            let offered = next(&send_queue);
            prop_assert!(!offered.is_empty());
            let count = taken.next().unwrap().min(offered.len());
            sent.extend_from_slice(&offered[..count]);
            send_queue.advance(count);
        }
        prop_assert_eq!(sent, expected);
        prop_assert_eq!((send_queue.bytes(), send_queue.frames.capacity()), (0, 0));
    }
}

/// Otherwise a client that always pipelines its next request would be charged for every response it has ever received.
#[tokio::test]
async fn a_response_is_counted_only_until_its_own_frame_is_sent() {
    let engine = Engine::open(Store::open_in_memory().unwrap(), EngineOptions::default()).unwrap();
    let limits = Limits {
        unsent_answers_bytes: 100_000,
        ..Limits::default()
    };
    let planner = kalam_planner::DataFusionPlanner::new(&limits);
    let executor = Executor::new(engine, limits, ServerFacts::default(), planner);
    let caller = Caller::new(UserId::new("alice").unwrap(), Role::User);
    let request = SqlRequest {
        sql: "SELECT repeat('x', 70000)".to_owned(),
        ..SqlRequest::default()
    };
    let run_query = async || {
        let meta = RequestMeta::default();
        let mut outcome = executor.execute(&caller, &request, meta).await;
        outcome.results.pop()?.rows?.take_unsent()
    };
    let mut send_queue = SendQueue::default();
    send_queue.push(FrameKind::Text, vec![0; 100]);
    send_queue.attach_guards(vec![run_query().await.unwrap()]);
    let response_bytes = send_queue.bytes();
    send_queue.push(FrameKind::Text, vec![0; 100]);
    send_queue.advance(response_bytes - 1);
    assert!(run_query().await.is_none());
    send_queue.advance(1);
    assert!(run_query().await.is_some());
    assert!(!send_queue.is_empty());
}
