//! Counts each HTTP request against the account that it authenticates as. A connection cannot be counted instead, because a proxy
//! sends the requests of many accounts on one.

use std::cell::OnceCell;

use kalam_engine::live::RequestCharge;
use kalam_link_core::ErrorCode;
use kalam_model::UserRecord;

use super::Auth;
use crate::response::RequestError;

tokio::task_local! {
    static REQUEST: OnceCell<RequestCharge>;
}

/// Runs the handler of an HTTP request, which counts from its authentication until its response.
pub fn counted<F: Future>(handler: F) -> impl Future<Output = F::Output> {
    REQUEST.scope(OnceCell::new(), handler)
}

impl Auth {
    /// Counts the current HTTP request. Sockets authenticate outside of any, and are counted as connections.
    pub(super) fn count_request(&self, account: &UserRecord) -> Result<(), RequestError> {
        let count = |request: &OnceCell<RequestCharge>| -> Result<(), RequestError> {
            if request.get().is_none() {
                let charge = (self.engine.ledgers().admit_request(account)).map_err(|limit| {
                    RequestError::new(ErrorCode::RateLimitExceeded, limit.to_string())
                })?;
                request.get_or_init(|| charge);
            }
            Ok(())
        };
        REQUEST.try_with(count).unwrap_or(Ok(()))
    }
}
