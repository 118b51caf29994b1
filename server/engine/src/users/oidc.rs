//! Accounts of OIDC providers, which are found by issuer and subject and by nothing else.
//!
//! Whether a token is the provider's is the server's to say.

use std::sync::Arc;

use kalam_model::{Authentication, ProviderLink, Timestamp, UserId, UserRecord};
use kalam_store::meta;
use serde_json::Value as Json;

use super::{ROOT, Users, require_active};
use crate::error::Error;

impl Users {
    /// The account that has this subject of this issuer, also a deleted one.
    pub fn of_subject(
        &self,
        issuer: &str,
        subject: &str,
    ) -> Result<Option<Arc<UserRecord>>, Error> {
        let key = (issuer.to_owned(), subject.to_owned());
        let Some(id) = meta::SUBJECTS.get(&self.store.snapshot(), &key)? else {
            return Ok(None);
        };
        // The account may have changed between the two reads.
        let is_linked = |user: &Arc<UserRecord>| {
            let link = user.authentication.link();
            link.is_some_and(|link| link.issuer == issuer && link.subject == subject)
        };
        Ok(self.get(&id)?.filter(is_linked))
    }

    /// From here on the account signs in as this identity and in no other way.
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

/// How an account with this identity signs in. One that names no issuer belongs to no provider.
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

/// A provider's tokens know no version of the account: a change that raises it ends them by their time. Those of a
/// subject that is new to the account were never its own, and hold.
pub(super) fn end_older_tokens(stored: &UserRecord, changed: &mut UserRecord) {
    if changed.version != stored.version
        && let Authentication::OAuth {
            link: Some(link), ..
        } = &mut changed.authentication
        && stored.authentication.link().map(ProviderLink::key) == Some(link.key())
    {
        link.changed_at = Some(changed.updated_at);
    }
}
