//! Tests of how API keys and OIDC accounts are stored, limited and purged.

use std::sync::Arc;

use kalam_engine::users::NewApiKey;
use kalam_engine::{Credential, Engine, Error, NewUser};
use kalam_model::{ApiKey, ApplyResult, Command, GroupId, MetaCommand, Role, UserRecord};
use kalam_store::system_records;

use crate::support::{at, engine, user};

async fn account(engine: &Engine, name: &str, subject: &str) -> Result<Arc<UserRecord>, Error> {
    let identity = format!(r#"{{"issuer": "i", "subject": "{subject}"}}"#);
    let new = NewUser {
        id: user(name),
        role: Role::User,
        email: None,
        credential: Credential::OAuth(Some(identity)),
    };
    engine.users().create(new, at(0)).await
}

async fn key(engine: &Engine, account: &UserRecord, name: &str) -> Result<String, Error> {
    let new = NewApiKey {
        name: name.to_owned(),
        created_by: user("root"),
        expires_at: None,
    };
    engine.users().create_api_key(account, new, at(0)).await
}

#[tokio::test]
async fn a_purged_account_leaves_neither_subject_nor_keys() {
    let engine = engine();
    let ann = account(&engine, "ann", "1").await.unwrap();
    let ben = account(&engine, "ben", "2").await.unwrap();
    key(&engine, &ann, "of ann").await.unwrap();
    let of_ben = key(&engine, &ben, "of ben").await.unwrap();
    engine.users().drop(&ann.id, at(1)).await.unwrap();
    let late = key(&engine, &ann, "late").await;
    assert!(matches!(late, Err(Error::Conflict)), "{late:?}");

    let purge = MetaCommand::PurgeUser {
        id: ann.id.clone(),
        revision: 2,
        at: at(2),
    };
    let purged = engine.propose(GroupId::Meta, Command::Meta(purge)).await;
    assert_eq!(purged.unwrap(), ApplyResult::Done);
    let snapshot = engine.snapshot();
    assert_eq!(
        system_records::SUBJECTS.all(&snapshot).unwrap(),
        [user("ben")]
    );
    assert_eq!(system_records::API_KEYS.all(&snapshot).unwrap().len(), 1);
    engine.users().verify_api_key(&of_ben, at(3)).unwrap();
    account(&engine, "cat", "1").await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn keys_are_bounded() {
    let engine = engine();
    let ann = account(&engine, "ann", "1").await.unwrap();
    for number in 0..ApiKey::COUNT_MAX {
        key(&engine, &ann, &number.to_string()).await.unwrap();
    }
    let more = key(&engine, &ann, "more").await;
    assert!(matches!(more, Err(Error::TooManyApiKeys)), "{more:?}");
}
