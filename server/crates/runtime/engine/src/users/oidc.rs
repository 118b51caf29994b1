//! Accounts that are linked to an OIDC provider. They are looked up only by issuer and subject.
//!
//! The server crate verifies the provider's tokens.

use std::sync::Arc;

use kalam_model::{Authentication, ProviderLink, Timestamp, UserId, UserRecord};
use kalam_state::Error;
use kalam_store::system_records;
use serde_json::Value as Json;

use super::{ROOT, Users, require_active};

impl Users {
    /// Returns the account that is linked to this issuer and subject, even if it is deleted.
    pub fn find_by_subject(
        &self,
        issuer: &str,
        subject: &str,
    ) -> Result<Option<Arc<UserRecord>>, Error> {
        let key = (issuer.to_owned(), subject.to_owned());
        let Some(id) = system_records::SUBJECTS.get(&self.store.snapshot(), &key)? else {
            return Ok(None);
        };
        // The account may have changed between the two reads.
        let is_linked = |user: &Arc<UserRecord>| {
            let link = user.authentication.link();
            link.is_some_and(|link| link.issuer == issuer && link.subject == subject)
        };
        Ok(self.get(&id)?.filter(is_linked))
    }

    /// Links the account to an OIDC identity, which becomes its only sign-in method.
    pub(super) async fn link(
        &self,
        id: &UserId,
        identity: String,
        now: Timestamp,
    ) -> Result<Arc<UserRecord>, Error> {
        if id.as_str() == ROOT {
            return Err(Error::RootKeepsPassword);
        }
        let linked = authentication(Some(identity))?;
        if linked.link().is_none() {
            return Err(Error::InvalidIdentity);
        }
        self.update(id, |user| {
            require_active(user)?;
            user.authentication = linked.clone();
            user.version += 1;
            user.updated_at = now;
            Ok(())
        })
        .await
    }
}

/// Returns the authentication method for an identity. An identity without an issuer is linked to no provider.
pub(super) fn authentication(identity: Option<String>) -> Result<Authentication, Error> {
    let fields = identity
        .as_deref()
        .and_then(|identity| serde_json::from_str::<Json>(identity).ok())
        .filter(|fields| fields.get("issuer").is_some());
    let link = match fields {
        None => None,
        Some(fields) => Some(ProviderLink {
            issuer: text(&fields["issuer"])?,
            subject: text(&fields["subject"])?,
            changed_at: None,
        }),
    };
    Ok(Authentication::OAuth { identity, link })
}

fn text(field: &Json) -> Result<String, Error> {
    let text = field.as_str();
    text.filter(|text| (1..=ProviderLink::TEXT_BYTES_MAX).contains(&text.len()))
        .map(str::to_owned)
        .ok_or(Error::InvalidIdentity)
}

/// Revokes the provider's earlier tokens when the account's version increases. Those tokens carry no account version,
/// so they are revoked by their issue time. Tokens of a newly linked subject stay valid, because they never belonged to
/// this account.
pub(super) fn revoke_older_tokens(stored: &UserRecord, changed: &mut UserRecord) {
    if changed.version != stored.version
        && let Authentication::OAuth {
            link: Some(link), ..
        } = &mut changed.authentication
        && stored.authentication.link().map(ProviderLink::key) == Some(link.key())
    {
        link.changed_at = Some(changed.updated_at);
    }
}
