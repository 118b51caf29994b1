use futures::FutureExt as _;
use kalam_engine::{Engine, EngineOptions};
use kalam_model::{Command, GroupId, MetaCommand};
use kalam_store::{Store, StoreOptions, system_records};
use tempfile::TempDir;

use super::super::jwt::TokenSigner;
use super::super::oidc::Providers;
use super::*;
use crate::config::{Config, OidcConfig};

const PASSWORD: &str = "root-password-of-tests";
const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn no_providers() -> Providers {
    Providers::new(&OidcConfig::default()).unwrap()
}

/// Opens an engine and logs in as root.
async fn logged_in() -> (TempDir, Arc<Auth>, Session) {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(dir.path(), &StoreOptions::default()).unwrap();
    let engine = Engine::open(store, EngineOptions::default()).unwrap();
    engine
        .users()
        .first_start(Some(PASSWORD.to_owned()), Timestamp::now())
        .await
        .unwrap();
    let auth = Arc::new(Auth::new(
        engine,
        TokenSigner::new(&[7; 32], 3_600, 7_200),
        no_providers(),
        &Config::default(),
    ));
    let session = auth.login("root", PASSWORD, HOME).await.unwrap();
    assert!(auth.authenticate_local_token(&session.access.token).is_ok());
    (dir, auth, session)
}

/// Simulates a restart with a shorter token lifetime.
#[tokio::test]
async fn logout_revokes_tokens_issued_with_a_longer_lifetime() {
    let (_dir, auth, session) = logged_in().await;
    let token = &session.access.token;
    let today = Arc::new(Auth::new(
        Arc::clone(&auth.engine),
        TokenSigner::new(&[7; 32], 0, 7_200),
        no_providers(),
        &Config::default(),
    ));
    assert!(today.authenticate_local_token(token).is_ok());
    today.logout(token).await.unwrap();
    assert!(today.authenticate_local_token(token).is_err());
    while !today.revoked_sessions.read().is_empty() {
        today.evict_expired(Timestamp::now());
    }
    assert!(today.authenticate_local_token(token).is_err());
}

#[tokio::test]
async fn an_unused_token_leaves_the_cache_and_stays_valid() {
    let (_dir, auth, session) = logged_in().await;
    let (token, now) = (session.access.token.as_str(), Timestamp::now());
    let account = Arc::downgrade(&auth.authenticate_local_token(token).unwrap().user);
    let is_cached = || {
        let id = &auth.tokens.verify(token).unwrap().user;
        Arc::as_ptr(&auth.engine.users().get(id).unwrap().unwrap()) == account.as_ptr()
    };
    auth.evict_expired(now);
    assert!(auth.verified.contains_key(token) && is_cached());
    auth.evict_expired(now.plus_ms(10 * 60_000));
    assert!(!auth.verified.contains_key(token) && !is_cached());
    assert!(auth.authenticate_local_token(token).is_ok());
}

fn is_revoked(auth: &Auth, token: &str) -> bool {
    let claims = auth.tokens.verify(token).unwrap();
    let family = system_records::REFRESH_FAMILIES
        .get(&auth.engine.snapshot(), claims.family())
        .unwrap();
    family.unwrap().revoked
}

#[tokio::test]
async fn logout_revokes_the_session_even_if_the_client_disconnects() {
    let (_dir, auth, session) = logged_in().await;
    let token = &session.access.token;
    let first_poll = auth.logout(token).now_or_never();
    assert!(
        first_poll.is_none(),
        "the client does not wait for the disk"
    );
    assert!(auth.authenticate_local_token(token).is_err());
    while !is_revoked(&auth, token) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn refresh_token_reuse_revokes_the_session_even_if_the_client_disconnects() {
    let (_dir, auth, first) = logged_in().await;
    let second = auth.refresh(&first.refresh.token, None).await.unwrap();
    assert!(auth.authenticate_local_token(&second.access.token).is_ok());
    let first_poll = auth.refresh(&first.refresh.token, None).now_or_never();
    assert!(
        first_poll.is_none(),
        "the client does not wait for the disk"
    );
    while auth.authenticate_local_token(&second.access.token).is_ok() {
        tokio::task::yield_now().await;
    }
    assert!(is_revoked(&auth, &second.access.token));
}

/// Purges the session's record, as the retention job does after it expires.
async fn remove_record(auth: &Auth, session: &str) {
    let command = MetaCommand::PurgeRefreshFamilies {
        ids: vec![session.to_owned()],
        ended_before: Timestamp(i64::MAX),
    };
    auth.engine
        .propose(GroupId::Meta, Command::Meta(command))
        .await
        .unwrap();
    let record = system_records::REFRESH_FAMILIES.get(&auth.engine.snapshot(), session);
    assert!(record.unwrap().is_none());
}

#[tokio::test]
async fn a_socket_outlives_its_session_unless_the_session_was_revoked() {
    let (_dir, auth, first) = logged_in().await;
    let second = auth.login("root", PASSWORD, HOME).await.unwrap();
    for (session, was_revoked) in [(first, false), (second, true)] {
        let token = &session.access.token;
        let session_id = auth
            .connect_with_local_token(token)
            .unwrap()
            .session
            .unwrap();
        let is_open = || {
            auth.current_identity(&session.user.id, Some(&session_id))
                .is_some()
        };
        assert!(is_open());
        if was_revoked {
            auth.logout(token).await.unwrap();
            assert!(!is_open());
        }
        remove_record(&auth, &session_id).await;
        assert_eq!(is_open(), !was_revoked);
    }
}
