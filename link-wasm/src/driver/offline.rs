//! Connects offline mode to a link. Its outputs reach the host as events, which `link-ts/src/offline/events.ts` declares.

use js_sys::Date;
use kalam_link_core::UserId;
use kalam_link_core::json::{Object, append_string, array};
use kalam_link_core::live_rows::{LiveRows, LiveStatus};
use kalam_link_core::offline::{
    Commit, Now, Offline, OfflineOptions, OfflineOutput, RowEdit, StorageRequest, StorageResponse,
    ViewOptions, WriteState,
};
use wasm_bindgen::prelude::*;

use super::{
    Delivery, Host, Link, Millis, RowPositions, Session, SessionEvent, Subscribe,
    SubscriptionEvent, SubscriptionId, events, read, whole,
};
use crate::row_positions::write_edit;

#[wasm_bindgen]
extern "C" {
    /// Returns whether the query has a `map` function.
    #[wasm_bindgen(method, js_name = hasMap)]
    fn has_map(this: &OfflineHost, id: &str) -> bool;

    /// Passes a row to the query's `map` function. The host may not have handled the event with the columns yet.
    #[wasm_bindgen(method)]
    fn map(this: &OfflineHost, id: &str, row: &str, columns: &str) -> Option<String>;

    /// The JavaScript object with the `map` functions of optimistic queries.
    pub type OfflineHost;
}

/// Offline mode, once it has been started.
pub type Extension = Option<(Offline, OfflineHost)>;

#[wasm_bindgen]
impl Link {
    /// Starts offline mode. Returns false if `user` is not a user name.
    #[wasm_bindgen(js_name = openOffline)]
    pub fn open_offline(
        &mut self,
        user: &str,
        random: &str,
        cache_bytes: f64,
        cache_ms: f64,
        host: OfflineHost,
    ) -> bool {
        let Some(user) = UserId::new(user) else {
            return false;
        };
        let options = OfflineOptions {
            user,
            cache_bytes: whole(cache_bytes),
            cache_ms: whole(cache_ms),
        };
        self.offline = Some((Offline::new(options, random, &mut self.session), host));
        self.call(|_, _| {});
        true
    }

    /// Like [`live`](Self::live), with a stored result if `persist` is set, and with the patches of `table`.
    ///
    /// # Errors
    ///
    /// Fails if `params` is not a JSON array.
    #[wasm_bindgen(js_name = liveOffline)]
    pub fn live_offline(
        &mut self,
        id: &str,
        sql: String,
        params: Option<String>,
        batch_size: Option<u32>,
        persist: bool,
        table: Option<String>,
    ) -> Result<(), JsError> {
        let mut request = Subscribe::new(id, sql);
        (request.params, request.options.batch_size) = (read(params)?, batch_size);
        request.delivery = Delivery::Rows;
        self.row_positions
            .push((request.id.clone(), RowPositions::default()));
        let options = ViewOptions {
            persist,
            optimistic_table: table,
        };
        self.call(|offline, _| offline.subscribe(request, options));
        Ok(())
    }

    pub fn write(&mut self, id: &str, write: &str) {
        self.call(|offline, now| offline.write(id, write, now));
    }

    pub fn dismiss(&mut self, id: &str) {
        self.call(|offline, _| offline.dismiss(id));
    }

    pub fn cancel(&mut self, id: &str) {
        self.call(|offline, _| offline.cancel(id));
    }

    pub fn resubmit(&mut self, id: &str, new_id: &str) {
        self.call(|offline, now| offline.resubmit(id, new_id, now));
    }

    pub fn retry(&mut self) {
        self.call(|offline, _| offline.retry());
    }

    pub fn announced(&mut self) {
        self.call(|offline, _| offline.announced());
    }

    pub fn responded(&mut self, status: u16, body: &str) {
        self.call(|offline, now| offline.responded(status, body, now));
    }

    /// Reports the result of a scan, as keys and values in turn.
    pub fn scanned(&mut self, entries: Vec<String>) {
        let mut entries = entries.into_iter();
        let entries = std::iter::from_fn(|| entries.next().zip(entries.next())).collect();
        self.stored(StorageResponse::Entries(entries));
    }

    pub fn committed(&mut self, was_expected: bool) {
        self.stored(match was_expected {
            true => StorageResponse::Committed,
            false => StorageResponse::Conflict,
        });
    }

    #[wasm_bindgen(js_name = storageFailed)]
    pub fn storage_failed(&mut self, message: String) {
        self.stored(StorageResponse::Failed(message));
    }

    pub fn save(&mut self) {
        self.call(|offline, _| offline.save());
    }

    #[wasm_bindgen(js_name = forgetResults)]
    pub fn forget_results(&mut self) {
        self.call(|offline, _| offline.forget_results());
    }

    #[wasm_bindgen(js_name = closeOffline)]
    pub fn close_offline(&mut self) {
        self.call(|offline, _| offline.close());
    }

    pub fn erase(&mut self, discards_pending: bool) {
        self.call(|offline, _| offline.erase(discards_pending));
    }
}

impl Link {
    /// Passes an event of the session on. Returns true if the host gets offline mode's version of it instead.
    pub(super) fn observe_offline(&mut self, event: &SessionEvent) -> bool {
        let Some((offline, _)) = &mut self.offline else {
            return false;
        };
        offline.observe(event);
        matches!(event, SessionEvent::Subscription { id, event: SubscriptionEvent::RowsChanged } if offline.is_optimistic(id))
    }

    /// Performs one output. If there is none, returns the earlier of `deadline` and offline mode's own.
    pub(super) fn poll_offline(&mut self, deadline: Option<Millis>) -> Option<Option<Millis>> {
        let now = now(&self.host);
        let Some((offline, maps)) = &mut self.offline else {
            return Some(deadline);
        };
        match offline.poll(&mut self.session, now) {
            Some(OfflineOutput::Rows(id)) => {
                self.host
                    .event(&encode_rows(offline, &mut self.session, &id, maps))
            }
            Some(output) => self.host.event(&encode(&output)),
            None if self.session.has_outputs() => {}
            None => return Some(deadline.into_iter().chain(offline.deadline()).min()),
        }
        None
    }

    pub(super) fn unsubscribe_offline(&mut self, id: &SubscriptionId) {
        if let Some((offline, _)) = &mut self.offline {
            offline.unsubscribe(id, &self.session, now(&self.host));
        }
    }

    fn stored(&mut self, response: StorageResponse) {
        self.call(|offline, now| offline.stored(response, now));
    }

    fn call(&mut self, call: impl FnOnce(&mut Offline, Now)) {
        let now = now(&self.host);
        if let Some((offline, _)) = &mut self.offline {
            call(offline, now);
        }
        self.perform_outputs(now.monotonic);
    }
}

fn now(host: &Host) -> Now {
    Now {
        monotonic: Millis(whole(host.now())),
        unix_ms: whole(Date::now()),
    }
}

fn encode_rows(
    offline: &mut Offline,
    session: &mut Session,
    id: &SubscriptionId,
    maps: &OfflineHost,
) -> String {
    session.discard_changes(id);
    let mut columns = String::new();
    let mut map = |row: &str| {
        if columns.is_empty() {
            let fields = session.rows(id).map_or(&[][..], LiveRows::schema);
            columns = events::schema(fields, session.element_types(id));
        }
        maps.map(id.as_str(), row, &columns)
    };
    let mut edits = String::from("[");
    for edit in offline.edits(id, session, maps.has_map(id.as_str()).then_some(&mut map)) {
        match edit {
            RowEdit::Remove(index) => write_edit(&mut edits, 0, index, None),
            RowEdit::Insert(index, row) => write_edit(&mut edits, 1, index, Some(row.as_json())),
            RowEdit::Replace(index, row) => write_edit(&mut edits, 2, index, Some(row.as_json())),
        }
    }
    edits.push(']');
    let status = session
        .rows(id)
        .map_or(LiveStatus::Failed, LiveRows::status);
    events::of_edits(id, status, "edits", &edits)
}

fn encode(output: &OfflineOutput) -> String {
    let mut event = Object::extending(r#"{"type":"outbox"}"#);
    let (kind, error) = match output {
        OfflineOutput::Storage(StorageRequest::Scan(prefix)) => {
            event.text("prefix", prefix);
            ("scan", None)
        }
        OfflineOutput::Storage(StorageRequest::Commit(commit)) => {
            encode_commit(commit, &mut event);
            ("commit", None)
        }
        OfflineOutput::Send(body) => {
            event.text("body", body);
            ("send", None)
        }
        OfflineOutput::Write(write) => {
            event.text("write", &write.id);
            event.text("detail", &write.detail);
            let kind = match write.state {
                WriteState::Failed => "failed",
                WriteState::Pending => "pending",
                WriteState::Committed => "committed",
                WriteState::Rejected => "rejected",
                WriteState::Dismissed => "dismissed",
            };
            (kind, None)
        }
        OfflineOutput::Opened => ("opened", None),
        OfflineOutput::Delay(error) => ("delay", error.as_ref()),
        OfflineOutput::Error(error) => ("error", Some(error)),
        OfflineOutput::EraseFailed(error) => ("erase_failed", Some(error)),
        OfflineOutput::Closed(error) => ("closed", error.as_ref()),
        _ => ("announce", None),
    };
    event.text("kind", kind);
    if let Some(error) = error {
        event.raw("error", error);
    }
    event.end()
}

fn encode_commit(commit: &Commit, event: &mut Object) {
    let string = |text: &str| {
        let mut json = String::new();
        append_string(text, &mut json);
        json
    };
    let pair = |key: &str, value: Option<&str>| {
        format!(
            "[{},{}]",
            string(key),
            value.map_or("null".to_owned(), string)
        )
    };
    let lists: [(_, Vec<String>); 3] = [
        (
            "expected",
            commit
                .expected
                .iter()
                .map(|(key, value)| pair(key, value.as_deref()))
                .collect(),
        ),
        (
            "puts",
            commit
                .puts
                .iter()
                .map(|(key, value)| pair(key, Some(value)))
                .collect(),
        ),
        (
            "deletes",
            commit.deletes.iter().map(|key| string(key)).collect(),
        ),
    ];
    for (name, items) in lists {
        event.raw(name, &array(items.iter().map(String::as_str)));
    }
}
