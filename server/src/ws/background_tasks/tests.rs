use std::future::poll_fn;

use kalam_engine::live::{ConnOptions, Identity, Output, Peer};
use kalam_engine::{Engine, EngineOptions};
use kalam_link_core::message::{ClientMessage, SubscriptionRequest};
use kalam_link_core::{Role, SubscriptionId, UserId};
use kalam_model::{Caller, Timestamp};
use kalam_store::Store;

use super::*;

async fn next(tasks: &mut BackgroundTasks) -> TaskOutcome {
    poll_fn(|cx| tasks.poll_done(cx)).await
}

fn result_frame() -> QueryResultFrame {
    QueryResultFrame {
        frame: String::new(),
        unsent: Vec::new(),
    }
}

#[tokio::test]
async fn memory_is_released_when_all_tasks_have_finished() {
    let mut tasks = BackgroundTasks::default();
    for _ in 0..QUERIES_MAX {
        assert!(tasks.accepts_messages());
        tasks.query(async { result_frame() });
    }
    assert!(!tasks.accepts_messages());
    for _ in 0..QUERIES_MAX {
        assert!(tasks.has_queries());
        assert!(matches!(
            next(&mut tasks).await,
            TaskOutcome::QueryFinished(_)
        ));
        assert!(tasks.accepts_messages());
    }
    assert!(!tasks.has_queries());
    assert!(tasks.0.is_none());
}

#[tokio::test]
async fn no_message_is_read_during_a_login() {
    let mut tasks = BackgroundTasks::default();
    tasks.login(std::future::pending());
    tasks.query(async { result_frame() });
    assert!(matches!(
        next(&mut tasks).await,
        TaskOutcome::QueryFinished(_)
    ));
    assert!(!tasks.accepts_messages());
}

#[tokio::test]
async fn a_panic_in_a_task_is_reported() {
    let mut tasks = BackgroundTasks::default();
    tasks.query(async { panic!("deliberate panic") });
    assert!(matches!(next(&mut tasks).await, TaskOutcome::Panicked));
}

#[tokio::test]
async fn tasks_are_aborted_when_their_socket_closes() {
    let (alive, dropped) = tokio::sync::oneshot::channel::<()>();
    let mut tasks = BackgroundTasks::default();
    tasks.query(async {
        let _alive = alive;
        std::future::pending().await
    });
    drop(tasks);
    assert!(dropped.await.is_err());
}

/// Subscribes repeatedly with the same id, so that each subscription replaces the previous one.
#[tokio::test]
async fn obsolete_loads_are_removed_from_the_queue() {
    let store = Store::open_in_memory().unwrap();
    let engine = Engine::open(store, EngineOptions::default()).unwrap();
    let (now, options) = (Timestamp::now(), Arc::new(ConnOptions::default()));
    let peer = Peer {
        client_addr: None,
        transport: "websocket",
    };
    let mut conn = engine.live().connect(peer, &options, now);
    let identity = Identity {
        caller: Caller::new(UserId::new("alice").unwrap(), Role::User),
        user_version: 1,
        expires_at: None,
    };
    conn.upgraded(identity);
    let nobody_loads = Arc::new(LoadLimiter {
        resumes: Arc::new(Semaphore::new(0)),
        started: Arc::new(Semaphore::new(0)),
        running: Arc::new(Semaphore::new(0)),
        memory: Arc::new(kalam_executor::RequestMemory::new(
            &kalam_executor::Limits::default(),
        )),
        member: None,
    });
    let mut tasks = BackgroundTasks::default();
    for _ in 0..100 {
        let subscription = SubscriptionRequest {
            id: SubscriptionId::new("s"),
            sql: "SELECT * FROM app.notes".to_owned(),
            params: None,
            options: None,
        };
        conn.handle_message(
            ClientMessage::Subscribe {
                subscription,
                seq_sum: None,
                waits_for_schema: false,
            },
            now,
        );
        while let Some(output) = conn.poll_output() {
            if let Output::Load(job) = output {
                tasks.load(job, Arc::clone(&nobody_loads));
            }
        }
    }
    let running = tasks.0.unwrap();
    assert_eq!((running.loads, running.waiting.len()), (LOADS_MAX, 1));
}
