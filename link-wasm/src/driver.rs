//! Connects a session to a JavaScript host: feeds it the host's events and forwards its outputs to the host.

#[cfg(all(feature = "offline", target_arch = "wasm32"))]
mod offline;

use kalam_link_core::BytesEncoding;
use kalam_link_core::ids::{SeqId, SubscriptionId};
use kalam_link_core::message::{Credentials, Params, SubscribeOptions};
use kalam_link_core::session::{
    BackoffOptions, ConnectionId, CredentialsFailure, Delivery, HeartbeatOptions, Input, LinkState,
    NetworkHint, Output, QueryId, Session, SessionEvent, SessionOptions, SocketQuery, Subscribe,
    SubscriptionEvent,
};
use kalam_link_core::time::Millis;
use wasm_bindgen::prelude::*;

use crate::events;
use crate::row_positions::RowPositions;

#[wasm_bindgen]
extern "C" {
    /// The JavaScript object that provides sockets, timers and credentials. Its methods must not call back into the
    /// [`Link`] before they return.
    pub type Host;

    /// Returns the time in milliseconds on a monotonic clock.
    #[wasm_bindgen(method)]
    fn now(this: &Host) -> f64;

    /// Opens a socket, and later calls `opened` or `failed`. Any earlier socket is obsolete.
    #[wasm_bindgen(method)]
    fn dial(this: &Host, connection: f64, url: &str);

    #[wasm_bindgen(method)]
    fn send(this: &Host, connection: f64, text: &str);

    #[wasm_bindgen(method)]
    fn close(this: &Host, connection: f64, code: u16, reason: &str);

    /// Requests credentials.
    #[wasm_bindgen(method)]
    fn ask(this: &Host, need: crate::TokenNeed);

    /// Delivers an event as JSON.
    #[wasm_bindgen(method)]
    fn event(this: &Host, json: &str);

    /// Schedules a call to `timer` at the time `at`, or cancels it if `at` is negative. `away` means that the link is
    /// offline, so the timer need not keep the process alive.
    #[wasm_bindgen(method)]
    fn wait(this: &Host, at: f64, away: bool);
}

/// One logical connection to a server, which survives reconnects.
#[wasm_bindgen]
pub struct Link {
    session: Session,
    host: Host,
    row_positions: Vec<(SubscriptionId, RowPositions)>,
    /// The last value of [`Session::synced`] that the host has received.
    synced: u64,
    /// Whether the host has called `sync`. Other hosts may not know its event.
    reports_synced: bool,
    offline: offline::Extension,
}

/// The stand-in for offline mode in the module that has none.
#[cfg(not(all(feature = "offline", target_arch = "wasm32")))]
mod offline {
    use super::{Link, Millis, SessionEvent, SubscriptionId};

    /// The state, which is empty.
    pub type Extension = Option<std::convert::Infallible>;

    impl Link {
        pub(super) const fn observe_offline(&self, _: &SessionEvent) -> bool {
            self.offline.is_some()
        }

        pub(super) const fn poll_offline(
            &self,
            deadline: Option<Millis>,
        ) -> Option<Option<Millis>> {
            Some(deadline)
        }

        pub(super) const fn unsubscribe_offline(&self, _: &SubscriptionId) {}
    }
}

#[wasm_bindgen]
impl Link {
    /// Creates a disconnected link.
    ///
    /// `urls` has one WebSocket URL per line, which are tried in turn. `seed` determines the backoff jitter and should
    /// be random. Delays are in milliseconds. A negative `attempts_max` retries forever.
    #[wasm_bindgen(constructor)]
    #[must_use]
    pub fn new(
        urls: &str,
        seed: f64,
        delay_first_ms: f64,
        delay_max_ms: f64,
        attempts_max: i32,
        host: Host,
    ) -> Self {
        let mut options = SessionOptions::new("");
        options.urls = urls.split_terminator('\n').map(str::to_owned).collect();
        options.heartbeat = HeartbeatOptions::for_servers(options.urls.len());
        options.backoff = backoff(delay_first_ms, delay_max_ms, attempts_max);
        let mut session = Session::new(options, seed.to_bits());
        session.set_bytes_encoding(BytesEncoding::Base64);
        session.request_deltas();
        Self {
            session,
            host,
            row_positions: Vec::new(),
            synced: 0,
            reports_synced: false,
            offline: None,
        }
    }

    /// Changes the reconnect backoff, starting with the next failure. The arguments are the same as for `new`.
    #[wasm_bindgen(js_name = setReconnect)]
    pub fn set_reconnect(&mut self, delay_first_ms: f64, delay_max_ms: f64, attempts_max: i32) {
        self.session
            .set_backoff(backoff(delay_first_ms, delay_max_ms, attempts_max));
    }

    /// Connects, and resumes any existing subscriptions.
    pub fn connect(&mut self) {
        self.feed(Input::Connect);
    }

    /// Closes the connection. Subscriptions are kept, and pending queries fail.
    pub fn disconnect(&mut self) {
        self.feed(Input::Disconnect);
    }

    /// Reports that a socket has opened.
    pub fn opened(&mut self, connection: f64) {
        let connection = id(connection);
        self.feed(Input::Opened { connection });
    }

    /// Reports that a socket could not be opened. `status` is the HTTP status, if the host knows it.
    pub fn failed(&mut self, connection: f64, status: Option<u16>, message: String) {
        let connection = id(connection);
        self.feed(Input::Failed {
            connection,
            status,
            message,
        });
    }

    /// Reports that an open socket has closed.
    pub fn closed(&mut self, connection: f64, code: Option<u16>, reason: String) {
        let connection = id(connection);
        self.feed(Input::Closed {
            connection,
            code,
            reason,
        });
    }

    /// Reports a text frame. It is passed as UTF-8 bytes, so that it is copied in one piece.
    pub fn frame(&mut self, connection: f64, text: Vec<u8>) {
        // JavaScript's `TextEncoder` always produces valid UTF-8.
        let frame = String::from_utf8(text).unwrap_or_default();
        let connection = id(connection);
        self.feed(Input::Frame { connection, frame });
    }

    /// Reports that the deadline has passed.
    pub fn timer(&mut self) {
        self.feed(Input::Timer);
    }

    /// Supplies the token that the link requested.
    #[wasm_bindgen(js_name = giveToken)]
    pub fn give_token(&mut self, token: String) {
        self.feed(Input::Credentials(Credentials::Jwt { token }));
    }

    /// Reports that no credentials are available. Set `temporary` if a retry may succeed.
    #[wasm_bindgen(js_name = giveNone)]
    pub fn give_none(&mut self, temporary: bool, message: String) {
        let failure = match temporary {
            true => CredentialsFailure::Temporary,
            false => CredentialsFailure::Permanent,
        };
        self.feed(Input::CredentialsFailed { failure, message });
    }

    /// Starts a live query that delivers batches and changes. It replaces any subscription with the same id.
    ///
    /// # Errors
    ///
    /// Fails if `params` is not a JSON array.
    pub fn subscribe(
        &mut self,
        id: &str,
        sql: String,
        params: Option<String>,
        batch_size: Option<u32>,
        last_rows: Option<f64>,
        from: Option<f64>,
    ) -> Result<(), JsError> {
        self.begin(Subscribe {
            params: read(params)?,
            options: SubscribeOptions {
                batch_size,
                last_rows: last_rows.map(whole),
                from: from.map(|seq| SeqId(whole(seq))),
            },
            ..Subscribe::new(id, sql)
        });
        Ok(())
    }

    /// Starts a live query that delivers edits to an array of rows.
    ///
    /// # Errors
    ///
    /// Fails if `params` is not a JSON array.
    pub fn live(
        &mut self,
        id: &str,
        sql: String,
        params: Option<String>,
        batch_size: Option<u32>,
    ) -> Result<(), JsError> {
        let mut request = Subscribe::new(id, sql);
        request.params = read(params)?;
        request.options.batch_size = batch_size;
        request.delivery = Delivery::Rows;
        self.begin(request);
        Ok(())
    }

    fn begin(&mut self, request: Subscribe) {
        self.forget(&request.id);
        if request.delivery == Delivery::Rows {
            self.row_positions
                .push((request.id.clone(), RowPositions::default()));
        }
        self.feed(Input::Subscribe(request));
    }

    /// Removes a live query.
    pub fn unsubscribe(&mut self, id: &str) {
        let id = SubscriptionId::new(id);
        self.forget(&id);
        self.unsubscribe_offline(&id);
        self.feed(Input::Unsubscribe { id });
    }

    /// Starts a `sync` and returns its number. A `synced` event reports the highest number that is complete.
    pub fn sync(&mut self) -> f64 {
        let sync = self.session.sync();
        self.reports_synced = true;
        self.perform_outputs(self.now());
        number(sync)
    }

    /// Runs SQL over the WebSocket. The result is an `answer` event with the same `number`. `transaction` is the id of
    /// the query's interactive transaction, or 0 if it has none.
    ///
    /// # Errors
    ///
    /// Fails if `params` is not a JSON array.
    pub fn query(
        &mut self,
        number: u32,
        sql: String,
        params: Option<String>,
        namespace: Option<String>,
        transaction: u32,
    ) -> Result<(), JsError> {
        let query = SocketQuery {
            id: QueryId(number.into()),
            sql,
            params: read(params)?,
            namespace,
            request_id: None,
        };
        if transaction == 0 {
            self.feed(Input::Query(query));
        } else {
            self.session.query_in_transaction(query, transaction.into());
            self.perform_outputs(self.now());
        }
        Ok(())
    }

    /// Returns the sequence number from which a new subscription to the same query can resume.
    #[wasm_bindgen(js_name = resumePoint)]
    #[must_use]
    pub fn resume_point(&self, id: &str) -> Option<f64> {
        let seq = self.session.resume_point(&SubscriptionId::new(id))?;
        Some(number(seq.0))
    }

    fn forget(&mut self, id: &SubscriptionId) {
        self.row_positions.retain(|(other, _)| other != id);
    }

    /// Reports that the network is back.
    pub fn online(&mut self) {
        self.feed(Input::Network(NetworkHint::Online));
    }

    /// Reports that the network is down.
    pub fn offline(&mut self) {
        self.feed(Input::Network(NetworkHint::Offline));
    }

    /// Reports that the page has returned to the foreground.
    pub fn visible(&mut self) {
        self.feed(Input::Network(NetworkHint::Visible));
    }

    /// Returns whether the connection is open and authenticated.
    #[wasm_bindgen(getter)]
    #[must_use]
    pub fn ready(&self) -> bool {
        self.session.state() == LinkState::Ready
    }

    fn feed(&mut self, input: Input) {
        let now = self.now();
        self.session.handle_input(input, now);
        self.perform_outputs(now);
    }

    fn now(&self) -> Millis {
        Millis(whole(self.host.now()))
    }

    fn perform_outputs(&mut self, now: Millis) {
        loop {
            match self.session.poll_output(now) {
                Output::Wait(deadline) => {
                    let Some(deadline) = self.poll_offline(deadline) else {
                        continue;
                    };
                    let synced = self.session.synced();
                    if std::mem::replace(&mut self.synced, synced) != synced && self.reports_synced
                    {
                        self.host.event(&events::of_sync(synced));
                    }
                    let at = deadline.map_or(-1.0, |at| number(at.0));
                    let state = self.session.state();
                    let away = matches!(state, LinkState::Offline | LinkState::Closed);
                    self.host.wait(at, away);
                    return;
                }
                output => self.perform(output),
            }
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Dial(dial) => self.host.dial(number(dial.connection.0), &dial.url),
            Output::Send { connection, frame } => self.host.send(number(connection.0), &frame),
            Output::Close {
                connection,
                code,
                reason,
            } => self.host.close(number(connection.0), code, reason),
            Output::NeedCredentials(reason) => self.host.ask(reason.into()),
            Output::Event(event) => self.event(&event),
            Output::Wait(_) => {}
        }
    }

    fn event(&mut self, event: &SessionEvent) {
        if self.observe_offline(event) {
            return;
        }
        let SessionEvent::Subscription {
            id,
            event: SubscriptionEvent::RowsChanged,
        } = event
        else {
            self.host.event(&events::of(event, &self.session));
            return;
        };
        let positions = self.row_positions.iter_mut().find(|(other, _)| other == id);
        if let (Some(rows), Some((_, positions))) = (self.session.rows(id), positions) {
            self.host.event(&events::of_rows(id, rows, positions));
        }
        self.session.discard_changes(id);
    }
}

pub(crate) fn backoff(delay_first_ms: f64, delay_max_ms: f64, attempts_max: i32) -> BackoffOptions {
    BackoffOptions {
        delay_first_ms: whole(delay_first_ms),
        delay_max_ms: whole(delay_max_ms),
        attempts_max: u32::try_from(attempts_max).ok(),
    }
}

fn read(params: Option<String>) -> Result<Option<Params>, JsError> {
    let params = params.map(|params| Params::from_json(&params));
    params
        .transpose()
        .map_err(|error| JsError::new(&error.to_string()))
}

fn id(connection: f64) -> ConnectionId {
    ConnectionId(whole(connection))
}

/// Converts a JavaScript number that holds an id, a count or a time.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates, and an out-of-range id matches nothing"
)]
pub(crate) fn whole(number: f64) -> u64 {
    number as u64
}

#[expect(
    clippy::cast_precision_loss,
    reason = "times and counters stay below 2^53"
)]
pub(crate) fn number(whole: u64) -> f64 {
    whole as f64
}
