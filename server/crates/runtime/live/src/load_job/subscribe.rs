//! Starts a subscription: parses its query, checks permissions, joins a feed and reads the first batch of rows.

use std::sync::Arc;

use kalam_link_core::codec::encode_json;
use kalam_link_core::message::{
    BatchControl, LiveErrorCode, ResyncReason, ServerMessage, SubscribeOptions,
};
use kalam_link_core::quote;
use kalam_model::name_suggestions::nearest;
use kalam_model::{Namespace, SeqId, TableDef, TableId};
use kalam_sql::Subscription;
use kalam_state::Table;
use kalam_store::Slice;

use super::read_batches::live_after;
use super::resume::{
    cannot_resume, is_reload_cheaper, load_without_deletes, permissions_changed_since,
};
use super::{
    JobContext, LoadOutcome, NextAction, Progress, Resync, SubscribeRequest, SubscriptionFailure,
};
use crate::feed::limit_window::check_limit;
use crate::feed::outbound_queue::Slot;
use crate::feed::read_snapshot_or_changes::{DELETES_MAX, RowLoader, TableSnapshot};
use crate::feed::row_security::FeedPolicy;
use crate::feed::{Feed, FeedKey, Subscriber};
use crate::ledger::Memory;
use crate::routing::FeedRegistration;
use crate::routing::feed_index::FeedIndex;

impl JobContext<'_> {
    pub(super) fn subscribe(
        &self,
        slot: Slot,
        request: &SubscribeRequest,
        resync: Option<Resync>,
    ) -> Result<LoadOutcome, SubscriptionFailure> {
        loop {
            let registration = self.register(slot, request)?;
            let view = self.table_snapshot(&registration.feed)?;
            if let Some((frames, next)) =
                self.start(&registration, view, resync, request.seq_sum)?
            {
                return Ok(LoadOutcome::Subscribed {
                    registration,
                    frames,
                    next,
                });
            }
            self.scan_control.check_cancelled()?;
        }
    }

    /// Compiles the query and joins its feed.
    pub(super) fn register(
        &self,
        slot: Slot,
        request: &SubscribeRequest,
    ) -> Result<FeedRegistration, SubscriptionFailure> {
        let expanded = kalam_sql::expand_array_params(&request.sql, &request.params)?;
        let (sql, params) = expanded
            .as_ref()
            .map_or((&*request.sql, &request.params), |expanded| {
                (&expanded.sql, &expanded.params)
            });
        let public = self.live.catalog().public_schema();
        let parsed = self.live.parse_cache.parse(sql, public)?;
        let options = request.merge_options(parsed.options);
        let subscriber = Arc::new(Subscriber::new(
            Arc::clone(&self.client.queue),
            slot,
            request.id.clone(),
            options,
            self.scan_control.now,
        ));
        self.join(request, &parsed, params, &subscriber)
    }

    /// Reads the first frames from a snapshot that is newer than the registration. Returns `None` if the feed is
    /// outdated, so that the subscription must register again.
    pub(super) fn start(
        &self,
        registration: &FeedRegistration,
        view: TableSnapshot,
        resync: Option<Resync>,
        seq_sum: Option<u64>,
    ) -> Result<Option<Progress>, SubscriptionFailure> {
        let (feed, options) = (&registration.feed, registration.subscriber.options);
        // A feed that is created after the outdated feeds of an altered table were closed gets no notification. The
        // catalog reveals that case: it is published before they are closed, and before any row of the new schema
        // is written.
        if !feed.is_current(&self.live.catalog()) || !self.is_policy_current(feed, &view)? {
            return Ok(None);
        }
        let snapshot = view.stored();
        let (frames, next) = self.first_batch(registration, view, resync, seq_sum)?;
        // A resume sends a delete for each changed row that fails the filter, because an older version may have matched.
        if let (Some(sent), Some(snapshot)) = (options.from, snapshot)
            && frames.len() > DELETES_MAX
            && feed.predicate.is_some()
            && is_reload_cheaper(feed, &snapshot, sent, &self.scan_control)?
        {
            let reason = ResyncReason::BelowResumeFloor;
            let (view, resync) = (TableSnapshot::Stored(snapshot), Resync { reason, sent });
            return self
                .first_batch(registration, view, Some(resync), None)
                .map(Some);
        }
        Ok(Some((frames, next)))
    }

    fn join(
        &self,
        request: &SubscribeRequest,
        parsed: &Subscription,
        params: &[serde_json::Value],
        subscriber: &Arc<Subscriber>,
    ) -> Result<FeedRegistration, SubscriptionFailure> {
        let table = self.table(parsed)?;
        let scope = self
            .client
            .caller
            .may_read(&table.def)
            .map_err(|_| not_found(parsed))?;
        let query = parsed.bind(&table.def, params, &self.client.caller.user);
        let query = query.map_err(|error| with_suggestion(error, &table.def))?;
        let limit = check_limit(&query)?;
        let policy = if self.client.caller.is_subject_to_policies(&table.def) {
            let loaded = self.with_permissions(&self.snapshot(), |permissions| {
                let loading = FeedPolicy::load(permissions, query.predicate.as_ref(), &table.def);
                self.scan_control.wait(loading)
            });
            loaded?.map(Box::new)
        } else {
            None
        };
        let key = FeedKey {
            slice: Arc::new(Slice::new(table.def.number, &scope)),
            schema_version: table.def.schema_version,
            has_policy: policy.is_some(),
            text: self.feed_text(request, policy.as_deref()),
        };
        let create_feed = |index: &mut FeedIndex| Feed {
            shape: index.shape(&table, &query),
            key: FeedKey {
                slice: index.slice(&key.slice),
                ..key.clone()
            },
            predicate: query.predicate,
            policy,
            limit,
            sql_bytes: u32::try_from(request.sql.len()).expect("a message is smaller than 4 GiB"),
            subscribers: Default::default(),
        };
        let subscriber = Arc::clone(subscriber);
        Ok(FeedRegistration::join(
            &self.live.registry,
            &key,
            subscriber,
            create_feed,
        ))
    }

    fn table(&self, parsed: &Subscription) -> Result<Arc<Table>, SubscriptionFailure> {
        if parsed.table.namespace.as_deref() == Some("system") {
            return (self.client.caller.role.is_admin())
                .then_some(&parsed.table.name)
                .and_then(|name| self.live.system_table(name))
                .ok_or_else(|| not_found(parsed));
        }
        let id = table_id(parsed).ok_or_else(|| not_found(parsed))?;
        let catalog = self.live.catalog();
        catalog
            .table(&id)
            .map(Arc::clone)
            .ok_or_else(|| SubscriptionFailure {
                needs_re_execution: catalog.view(&id).is_some(),
                ..not_found(parsed)
            })
    }

    /// Returns the text that decides whether two subscriptions share a feed. A query that may use `CURRENT_USER` is not
    /// shared between users, and a feed is not shared between different policy filters.
    fn feed_text(&self, request: &SubscribeRequest, policy: Option<&FeedPolicy>) -> Arc<str> {
        let params = serde_json::to_string(&request.params).expect("parameters are plain data");
        let mut text = [&*request.sql, "\0", &params].concat();
        if request.sql.to_ascii_lowercase().contains("current_user") {
            text.push('\0');
            text.push_str(self.client.caller.user.as_str());
        }
        match policy {
            Some(policy) => format!("{text}\0{}\0{}", policy.user, policy.as_of).into(),
            None => text.into(),
        }
    }

    /// Builds the acknowledgement and the first batch of rows.
    fn first_batch(
        &self,
        registration: &FeedRegistration,
        view: TableSnapshot,
        resync: Option<Resync>,
        seq_sum: Option<u64>,
    ) -> Result<Progress, SubscriptionFailure> {
        let (feed, subscriber) = (&registration.feed, &registration.subscriber);
        let options = subscriber.options;
        let mut frames = Vec::new();
        let mut from = options.from;
        let sent = resync.map(|resync| resync.sent).or(from);
        let mut reason = resync.map(|resync| resync.reason);
        if let Some(seq) = from
            && reason.is_none()
        {
            reason = self.resume_obstacle(feed, &view, seq)?;
        }
        if let Some(reason) = reason {
            from = None;
            let resync = ServerMessage::Resync {
                subscription_id: subscriber.id.clone(),
                reason,
            };
            frames.push(encode_json(&resync));
        }
        if sent.is_none() && options.last_rows == Some(0) {
            let mut load = RowLoader::all(feed, view)?;
            let seq = load.progress.snapshot_seq;
            frames.push(self.ack(feed, subscriber, BatchControl::new(0, false, Some(seq))));
            if !feed.is_window() {
                return Ok((frames, NextAction::Live(seq)));
            }
            load.window(feed, &self.scan_control)?;
            return Ok((frames, live_after(load)));
        }
        let checksum = from
            .zip(seq_sum)
            .and_then(|pair| Some((pair, view.stored()?)));
        let mut load = match from {
            Some(seq) => RowLoader::since(feed, view, seq)?,
            None => RowLoader::all(feed, view)?,
        };
        if from.is_none() {
            // A window always has as many rows as its LIMIT, regardless of `last_rows`.
            if let Some(count) = options.last_rows
                && !feed.is_window()
            {
                load.keep_last(feed, count, &self.scan_control)?;
                // Rows that the client has not received yet are always included (I6).
                let rows_after = &mut load.progress.rows_after;
                *rows_after = sent.map_or(*rows_after, |sent| sent.min(*rows_after));
            }
            if feed.is_window() {
                load.window(feed, &self.scan_control)?;
            } else if !feed.shape.query.order_by.is_empty() {
                load.order(feed, &self.scan_control)?;
            }
            // A window is read again as a whole instead of catching up.
            if feed.can_hide_rows() && !feed.is_window() {
                let charge = subscriber.queue.charge(Memory::Subscriptions);
                subscriber.sent_rows.start(charge);
            }
        }
        let (mut batch, mut next) = self.batch(subscriber, feed, Box::new(load), 0)?;
        let deletes = batch.len().saturating_sub(1);
        if let Some(((from, seq_sum), snapshot)) = checksum
            && let Some(load) =
                load_without_deletes(feed, snapshot, from, seq_sum, deletes, &self.scan_control)?
        {
            (batch, next) = self.batch(subscriber, feed, Box::new(load), 0)?;
        }
        // The acknowledgement carries the server time, so it is built after the rows are read.
        frames.push(self.ack(feed, subscriber, BatchControl::new(0, true, None)));
        frames.extend(batch);
        Ok((frames, next))
    }

    /// Returns the reason why a client that has reconnected cannot resume from a seq, if there is one.
    fn resume_obstacle(
        &self,
        feed: &Feed,
        view: &TableSnapshot,
        from: SeqId,
    ) -> Result<Option<ResyncReason>, SubscriptionFailure> {
        if let Some(reason) = cannot_resume(feed, view, from)? {
            return Ok(Some(reason));
        }
        if let TableSnapshot::Stored(snapshot) = view
            && self.with_permissions(snapshot, |permissions| {
                permissions_changed_since(permissions, feed, from)
            })?
        {
            return Ok(Some(ResyncReason::RightsChanged));
        }
        // The server no longer knows which rows the client has. Resuming only if no row is hidden or deleted since
        // `from` would reveal the writes to hidden rows (I16).
        Ok(feed
            .can_hide_rows()
            .then_some(ResyncReason::BelowResumeFloor))
    }
}

impl SubscribeRequest {
    /// Merges the subscription options. Those in the message take precedence over those in the SQL, field by field.
    pub(super) fn merge_options(&self, in_sql: SubscribeOptions) -> SubscribeOptions {
        let sent = self.options.unwrap_or_default();
        SubscribeOptions {
            batch_size: sent.batch_size.or(in_sql.batch_size),
            last_rows: sent.last_rows.or(in_sql.last_rows),
            from: sent.from.or(in_sql.from),
        }
    }
}

fn table_id(parsed: &Subscription) -> Option<TableId> {
    let namespace = match &parsed.table.namespace {
        Some(name) => Namespace::new(name).ok()?,
        None => Namespace::default_namespace(),
    };
    TableId::new(namespace, &parsed.table.name).ok()
}

/// Converts an error, and suggests a column of `table` for a misspelt one.
fn with_suggestion(error: kalam_sql::Error, table: &TableDef) -> SubscriptionFailure {
    let suggestion = match &error {
        kalam_sql::Error::UnknownColumn { column } => {
            nearest(column, table.columns.iter().map(|own| own.name.to_string()))
        }
        _ => None,
    };
    let mut failure = SubscriptionFailure::from(error);
    if let Some(name) = suggestion {
        failure.hint = Some(format!("did you mean `{}`?", quote::if_needed(&name)));
    }
    failure
}

/// Returns the same error for a missing table and for a table that the caller may not read.
fn not_found(parsed: &Subscription) -> SubscriptionFailure {
    let namespace = parsed.table.namespace.as_deref();
    let namespace =
        namespace.map_or_else(|| Namespace::default_namespace().to_string(), str::to_owned);
    SubscriptionFailure::new(
        LiveErrorCode::NotFound,
        format!("table not found: `{namespace}.{}`", parsed.table.name),
    )
}
