//! Creates an account for each of Supabase's users, as `accounts.sql` describes it.

use futures::TryStreamExt;
use kalam_link::Client;
use kalam_link::core::quote;
use serde::Deserialize;
use serde_json::json;
use twox_hash::XxHash64;

use super::progress::Progress;
use super::report::Report;
use super::source::Source;
use super::target::execute;
use crate::error::Error;

/// The number of accounts that are created concurrently, so that they share fsyncs.
const CONCURRENT_ACCOUNTS: usize = 32;

#[derive(Deserialize)]
pub(super) struct Account {
    id: String,
    sql: String,
    sign_in: SignIn,
    /// The protection or limit of an active user that KalamDB cannot enforce.
    restriction: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum SignIn {
    Password,
    /// The user must first reset the password by mail.
    Reset,
    Locked,
}

pub(super) async fn import(
    source: &Source,
    role: &str,
    client: &Client,
    progress: &Progress<'_>,
    report: &mut Report,
) -> Result<(), Error> {
    let add = |sum: u64, account: Account| async move {
        Ok(sum.wrapping_add(XxHash64::oneshot(0, account.sql.as_bytes())))
    };
    let hash = source.accounts(role).await?.try_fold(0, add).await?;
    let has_changed = progress.has_changed("accounts", hash).await?;
    if has_changed {
        let reason = "the accounts of the interrupted import keep their passwords and addresses, \
            and none is dropped or unlocked; compare system.users with the source";
        report.lose("changes to auth.users", reason.to_owned());
    }
    let creating = source
        .accounts(role)
        .await?
        .map_ok(|mut account| async move {
            if has_changed && account.sign_in == SignIn::Locked {
                // Only an identity can replace a password, and no provider has this issuer.
                let identity = json!({"issuer": "locked", "subject": account.id}).to_string();
                let (name, identity) = (quote::literal(&account.id), quote::literal(&identity));
                account.sql += &format!("; ALTER USER {name} SET OAUTH {identity}");
            }
            Ok((execute(client, &account.sql).await, account))
        });
    let mut results = std::pin::pin!(creating.try_buffer_unordered(CONCURRENT_ACCOUNTS));
    while let Some((result, account)) = results.try_next().await? {
        match result {
            Ok(_) => report.add_account(account.sign_in),
            Err(error) => report.lose_for(&format!("account {}", account.id), error)?,
        }
        if let Some(restriction) = account.restriction {
            report.lose(
                &format!("account {}", account.id),
                format!("it is locked, because it has {restriction}; unlock it with ALTER USER … SET OAUTH or SET PASSWORD"),
            );
        }
    }
    Ok(())
}
