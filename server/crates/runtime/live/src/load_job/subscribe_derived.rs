//! Starts a subscription whose query must be re-executed: checks the query and joins a derived feed. The feed's task
//! reads the rows, so the job does not wait for them.

use std::sync::Arc;

use kalam_link_core::message::ResyncReason;
use kalam_model::SeqId;
use kalam_sql::LiveSelect;

use super::{JobContext, LoadOutcome, Resync, SubscribeRequest, SubscriptionFailure};
use crate::feed::Subscriber;
use crate::feed::outbound_queue::Slot;
use crate::routing::derived::{DerivedRegistration, PrepareDerived};

/// A subscription that has joined a derived feed.
pub(crate) struct DerivedStart {
    pub(crate) registration: DerivedRegistration,
    pub(crate) request: SubscribeRequest,
    /// The reason for telling the client to discard its rows, if it has any.
    pub(crate) resync: Option<Resync>,
}

impl JobContext<'_> {
    pub(super) fn subscribe_derived(
        &self,
        prepare: &PrepareDerived,
        slot: Slot,
        request: SubscribeRequest,
        mut resync: Option<Resync>,
    ) -> Result<LoadOutcome, SubscriptionFailure> {
        let expanded = kalam_sql::expand_array_params(&request.sql, &request.params)?;
        let (sql, params) = expanded
            .as_ref()
            .map_or((&*request.sql, &request.params), |expanded| {
                (&expanded.sql, &expanded.params)
            });
        let select = LiveSelect::parse(sql, self.live.catalog().public_schema())?;
        let options = request.merge_options(select.options);
        let caller = &self.client.caller;
        let prepared = prepare(caller, select, params)?;
        if resync.is_none() && options.from.is_some() {
            resync = Some(Resync {
                reason: ResyncReason::WindowReloaded,
                sent: SeqId::ZERO,
            });
        }
        let subscriber = Arc::new(Subscriber::new(
            Arc::clone(&self.client.queue),
            slot,
            request.id.clone(),
            options,
            self.scan_control.now,
        ));
        let registration = DerivedRegistration::join(
            &self.live.registry,
            &self.live.store,
            (&request.sql, &request.params),
            prepared,
            caller,
            subscriber,
        );
        Ok(LoadOutcome::Derived(Box::new(DerivedStart {
            registration,
            request,
            resync,
        })))
    }
}
