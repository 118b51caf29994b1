//! Tests of user accounts and refresh token families on a running engine.

use std::net::IpAddr;
use std::sync::Arc;

use kalam_engine::live::{ConnOptions, Identity, Peer};
use kalam_engine::{Credential, Engine, Error, NewUser};
use kalam_model::{
    ApplyResult, Authentication, Caller, Command, ErrorCode, GroupId, MetaCommand, RefreshFamily,
    Rejection, Role, Scope, TableKind, Timestamp, UserRecord,
};
use kalam_sql::statement::AlterUser;
use kalam_store::{Store, system_records};

use crate::support::{
    at, create, engine, engine_on, insert, rows, table_write, user, write, written,
};

const PASSWORD: &str = "SecureKey123!";

async fn create_user(
    engine: &Engine,
    name: &str,
    password: &str,
) -> Result<Arc<UserRecord>, Error> {
    let credential = Credential::Password(password.to_owned());
    let new = NewUser {
        id: user(name),
        role: Role::User,
        email: None,
        credential,
    };
    engine.users().create(new, at(0)).await
}

async fn sign_in(engine: &Engine, name: &str, password: &str) -> Result<Role, Error> {
    sign_in_from(engine, 1, name, password, at(0)).await
}

/// Signs in from an IP address that is distinct for each `number`.
async fn sign_in_from(
    engine: &Engine,
    number: u8,
    name: &str,
    password: &str,
    now: Timestamp,
) -> Result<Role, Error> {
    let from = IpAddr::from([203, 0, 113, number]);
    engine
        .users()
        .verify_password(&user(name), password, from, now)
        .await
        .map(|user| user.role)
}

#[tokio::test]
async fn the_first_start_creates_root_once() {
    let store = Store::open_in_memory().unwrap();
    let engine = engine_on(store.clone());
    let generated = engine
        .users()
        .first_start(None, at(0))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(
        sign_in(&engine, "root", &generated).await.unwrap(),
        Role::System
    );
    assert_eq!(engine.users().first_start(None, at(0)).await.unwrap(), None);
    drop(engine);
    let engine = engine_on(store);
    assert_eq!(
        engine
            .users()
            .first_start(Some("another one".to_owned()), at(0))
            .await
            .unwrap(),
        None
    );
    assert!(matches!(
        sign_in(&engine, "root", "another one").await,
        Err(Error::InvalidCredentials)
    ));
    assert!(matches!(
        engine.users().drop(&user("root"), at(1)).await,
        Err(Error::RootRequired)
    ));
    let demoted = engine
        .users()
        .alter(&user("root"), AlterUser::Role(Role::User), at(1))
        .await;
    assert!(matches!(demoted, Err(Error::RootRequired)));
}

#[tokio::test]
async fn accounts_are_created_changed_dropped_and_restored() {
    let engine = engine();
    let users = engine.users();
    assert!(users.get(&user("alice")).unwrap().is_none());
    create_user(&engine, "alice", PASSWORD).await.unwrap();
    assert_eq!(
        create_user(&engine, "alice", PASSWORD)
            .await
            .unwrap_err()
            .code(),
        ErrorCode::AlreadyExists
    );
    assert!(matches!(
        create_user(&engine, "bob", "short").await,
        Err(Error::WeakPassword { .. })
    ));
    let id = user("alice");

    users
        .alter(&id, AlterUser::Email("a@b.c".to_owned()), at(1))
        .await
        .unwrap();
    assert_eq!(users.get(&id).unwrap().unwrap().version, 1);
    users
        .alter(&id, AlterUser::Role(Role::Dba), at(2))
        .await
        .unwrap();
    users
        .alter(&id, AlterUser::Password("AnotherKey456!".to_owned()), at(3))
        .await
        .unwrap();
    let record = users.get(&id).unwrap().unwrap();
    assert_eq!(
        (record.version, record.role, record.email.as_deref()),
        (3, Role::Dba, Some("a@b.c"))
    );
    assert!(matches!(
        sign_in(&engine, "alice", PASSWORD).await,
        Err(Error::InvalidCredentials)
    ));
    assert_eq!(
        sign_in(&engine, "alice", "AnotherKey456!").await.unwrap(),
        Role::Dba
    );

    users.drop(&id, at(4)).await.unwrap();
    assert!(users.active(&id).unwrap().is_none());
    assert!(matches!(
        users.drop(&id, at(4)).await,
        Err(Error::UserNotFound(_))
    ));
    assert!(matches!(
        sign_in(&engine, "alice", "AnotherKey456!").await,
        Err(Error::InvalidCredentials)
    ));
    assert!(matches!(
        create_user(&engine, "alice", PASSWORD).await,
        Err(Error::UserDeleted(_))
    ));
    users.restore(&id, at(5)).await.unwrap();
    assert_eq!(
        sign_in(&engine, "alice", "AnotherKey456!").await.unwrap(),
        Role::Dba
    );
    assert!(matches!(
        users.restore(&id, at(5)).await,
        Err(Error::UserNotDeleted(_))
    ));
    assert!(matches!(
        users.restore(&user("nobody"), at(5)).await,
        Err(Error::UserNotFound(_))
    ));
}

#[tokio::test]
async fn users_are_listed_in_pages() {
    let engine = engine();
    for n in 0..5 {
        let new = NewUser {
            id: user(&format!("u{n}")),
            role: Role::User,
            email: None,
            credential: Credential::Internal,
        };
        engine.users().create(new, at(0)).await.unwrap();
    }
    let names = |page: Vec<UserRecord>| {
        page.into_iter()
            .map(|user| user.id.to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(names(engine.users().page(None, 2).unwrap()), ["u0", "u1"]);
    assert_eq!(
        names(engine.users().page(Some(&user("u1")), 9).unwrap()),
        ["u2", "u3", "u4"]
    );
    assert_eq!(engine.users().page(None, 9).unwrap().len(), 5);
    assert!(matches!(
        sign_in(&engine, "u0", "whatever it is").await,
        Err(Error::InvalidCredentials)
    ));
}

#[tokio::test]
async fn repeated_failures_lock_an_address_out_of_a_name_whether_that_exists_or_not() {
    let engine = engine();
    create_user(&engine, "alice", PASSWORD).await.unwrap();
    for name in ["alice", "nobody"] {
        for _ in 0..5 {
            assert!(matches!(
                sign_in(&engine, name, "wrong password").await,
                Err(Error::InvalidCredentials)
            ));
        }
        let locked = sign_in(&engine, name, PASSWORD).await.unwrap_err();
        assert_eq!(
            (locked.code(), locked.retry_after_s()),
            (ErrorCode::RateLimitExceeded, Some(900))
        );
        let state = engine.users().login_state(&user(name), at(0));
        assert_eq!(
            (state.failed_attempts, state.locked_until),
            (5, Some(at(900_000)))
        );
    }
    sign_in_from(&engine, 2, "alice", PASSWORD, at(0))
        .await
        .expect("another address is not locked out");
    sign_in_from(&engine, 1, "alice", PASSWORD, at(900_000))
        .await
        .unwrap();
    assert_eq!(
        engine
            .users()
            .login_state(&user("alice"), at(900_000))
            .failed_attempts,
        0
    );
}

#[tokio::test]
async fn an_overlong_password_causes_no_lockout() {
    let engine = engine();
    create_user(&engine, "alice", PASSWORD).await.unwrap();
    let overlong = "x".repeat(2_000);
    for _ in 0..9 {
        assert!(matches!(
            sign_in(&engine, "alice", &overlong).await,
            Err(Error::InvalidCredentials)
        ));
    }
    sign_in(&engine, "alice", PASSWORD).await.unwrap();
}

#[tokio::test]
async fn a_purged_account_keeps_its_name_and_nothing_else() {
    let engine = engine();
    let table = create(&engine, "t", TableKind::User).await;
    for name in ["alice", "bob"] {
        create_user(&engine, name, PASSWORD).await.unwrap();
        let scope = Scope::User(user(name));
        let part = table_write(table.def.number, &scope, vec![insert(1, "a")]);
        written(&engine.write(write(at(0), vec![part])).await.unwrap());
    }
    let alice = user("alice");
    let purge = async |revision| {
        let id = alice.clone();
        let command = MetaCommand::PurgeUser {
            id,
            revision,
            at: at(9),
        };
        engine
            .propose(GroupId::Meta, Command::Meta(command))
            .await
            .unwrap()
    };
    let rows_of = |name| rows(engine.store(), &table, &Scope::User(user(name))).len();
    let stale = ApplyResult::Rejected(Rejection::Stale);
    assert_eq!(purge(1).await, stale, "it is not deleted");
    engine.users().drop(&alice, at(1)).await.unwrap();
    assert_eq!(purge(1).await, stale, "it has changed since");
    assert_eq!(rows_of("alice"), 1);
    assert_eq!(purge(2).await, ApplyResult::Done);
    assert_eq!([rows_of("alice"), rows_of("bob")], [0, 1]);

    let record = engine.users().get(&alice).unwrap().unwrap();
    assert_eq!(record.purged_at, Some(at(9)));
    assert_eq!(record.authentication, Authentication::Internal);
    let restored = engine.users().restore(&alice, at(10)).await;
    assert!(matches!(restored, Err(Error::UserPurged(_))));
    let again = create_user(&engine, "alice", PASSWORD).await.unwrap_err();
    assert_eq!(again.code(), ErrorCode::AlreadyExists);
    assert!(!again.to_string().contains("RESTORE"), "{again}");
}

async fn rotate(engine: &Engine, family: &RefreshFamily, from: u32) -> Result<u32, Error> {
    let rotated = engine
        .users()
        .rotate_refresh(&family.id, from, at(1), at(9_000), None)
        .await;
    rotated.map(|(_, family)| family.generation)
}

#[tokio::test]
async fn reusing_a_refresh_token_revokes_its_family() {
    let engine = engine();
    let alice = create_user(&engine, "alice", PASSWORD).await.unwrap();
    let family = engine
        .users()
        .start_refresh(&alice, at(5_000))
        .await
        .unwrap();
    let other = engine
        .users()
        .start_refresh(&alice, at(5_000))
        .await
        .unwrap();
    assert_eq!(rotate(&engine, &family, 0).await.unwrap(), 1);
    assert_eq!(rotate(&engine, &family, 1).await.unwrap(), 2);
    for generation in [1, 2, 3] {
        assert!(matches!(
            rotate(&engine, &family, generation).await,
            Err(Error::InvalidRefreshToken)
        ));
    }
    assert_eq!(rotate(&engine, &other, 0).await.unwrap(), 1);
}

#[tokio::test]
async fn a_refresh_token_from_after_a_backup_works_once() {
    let engine = engine();
    let alice = create_user(&engine, "alice", PASSWORD).await.unwrap();
    let users = engine.users();
    // The generation in the backup can have expired.
    for expires_at in [at(5_000), at(0)] {
        let family = users.start_refresh(&alice, expires_at).await.unwrap();
        assert_eq!(rotate(&engine, &family, 5).await.unwrap(), 6);
        assert_eq!(rotate(&engine, &family, 6).await.unwrap(), 7);
        for generation in [5, 7, 9] {
            let rotated = rotate(&engine, &family, generation).await;
            assert!(matches!(rotated, Err(Error::InvalidRefreshToken)));
        }
    }
}

#[tokio::test]
async fn logout_expiry_and_account_changes_invalidate_refresh_tokens() {
    let engine = engine();
    let alice = create_user(&engine, "alice", PASSWORD).await.unwrap();
    let users = engine.users();
    let invalid = |result: Result<u32, Error>| matches!(result, Err(Error::InvalidRefreshToken));

    let family = users.start_refresh(&alice, at(5_000)).await.unwrap();
    users.revoke_refresh(&family.id).await.unwrap();
    users.revoke_refresh("unknown").await.unwrap();
    assert!(invalid(rotate(&engine, &family, 0).await));

    let family = users
        .start_refresh(&alice, Timestamp(at(1).0 - 1))
        .await
        .unwrap();
    assert!(invalid(rotate(&engine, &family, 0).await));

    let family = users.start_refresh(&alice, at(5_000)).await.unwrap();
    let email = users
        .alter(&user("alice"), AlterUser::Email("a@b.c".to_owned()), at(1))
        .await
        .unwrap();
    assert_eq!(rotate(&engine, &family, 0).await.unwrap(), 1);
    let changed = users
        .alter(&user("alice"), AlterUser::Role(Role::Service), at(1))
        .await
        .unwrap();
    assert_eq!(changed.version, email.version + 1);
    assert!(invalid(rotate(&engine, &family, 1).await));

    let family = users.start_refresh(&changed, at(5_000)).await.unwrap();
    users.drop(&user("alice"), at(2)).await.unwrap();
    assert!(invalid(rotate(&engine, &family, 0).await));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn of_two_refreshes_with_one_token_at_most_one_succeeds() {
    let engine = engine();
    let alice = create_user(&engine, "alice", PASSWORD).await.unwrap();
    let family = engine
        .users()
        .start_refresh(&alice, at(5_000))
        .await
        .unwrap();
    let (one, other) = tokio::join!(rotate(&engine, &family, 0), rotate(&engine, &family, 0));
    assert_eq!(usize::from(one.is_ok()) + usize::from(other.is_ok()), 1);
    assert!(matches!(
        rotate(&engine, &family, 1).await,
        Err(Error::InvalidRefreshToken)
    ));
}

#[tokio::test]
async fn concurrent_changes_of_an_account_are_all_kept() {
    let engine = engine();
    create_user(&engine, "alice", PASSWORD).await.unwrap();
    let id = user("alice");
    let users = engine.users();
    let (one, two, three) = tokio::join!(
        users.alter(&id, AlterUser::Role(Role::Service), at(1)),
        users.alter(&id, AlterUser::Password("AnotherKey456!".to_owned()), at(2)),
        users.alter(&id, AlterUser::Role(Role::Dba), at(3)),
    );
    one.and(two).and(three).unwrap();
    assert_eq!(users.get(&id).unwrap().unwrap().version, 4);
}

#[tokio::test]
async fn last_seen_times_are_written_periodically() {
    let store = Store::open_in_memory().unwrap();
    let engine = engine_on(store.clone());
    create_user(&engine, "alice", PASSWORD).await.unwrap();
    let last_seen = |engine: &Engine| {
        let record = system_records::USERS
            .get(&engine.snapshot(), &user("alice"))
            .unwrap();
        engine.users().last_seen(&record.unwrap())
    };
    assert_eq!(last_seen(&engine), None);
    sign_in(&engine, "alice", PASSWORD).await.unwrap();
    assert_eq!(last_seen(&engine), Some(at(0)));
    engine.users().record_activity(&user("alice"), at(59_999));
    assert_eq!(last_seen(&engine), Some(at(0)), "within the same minute");
    engine.users().record_activity(&user("alice"), at(60_000));
    assert_eq!(last_seen(&engine), Some(at(60_000)));

    engine.store_last_seen().await.unwrap();
    let change = AlterUser::Email("a@b.c".to_owned());
    let users = engine.users();
    users.alter(&user("alice"), change, at(1)).await.unwrap();
    drop(engine);
    let engine = engine_on(store);
    assert_eq!(last_seen(&engine), Some(at(60_000)), "also after a change");
}

#[tokio::test]
async fn a_connected_user_counts_as_seen() {
    let engine = engine();
    let alice = create_user(&engine, "alice", PASSWORD).await.unwrap();
    let peer = Peer {
        client_addr: None,
        transport: "websocket",
    };
    let options = Arc::new(ConnOptions::default());
    let mut conn = engine.live().connect(peer, &options, at(0));
    let identity = Identity {
        caller: Caller::new(alice.id.clone(), alice.role),
        user_version: alice.version,
        expires_at: None,
    };
    conn.upgraded(identity);
    conn.frame_received(at(100_000));
    engine.live().record_last_seen();
    assert_eq!(engine.users().last_seen(&alice), Some(at(100_000)));
    conn.frame_received(at(200_000));
    drop(conn);
    assert_eq!(engine.users().last_seen(&alice), Some(at(200_000)));
}
