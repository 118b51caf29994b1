//! Saves a subscription's columns, rows and resume point as one JSON object, and restores them. The rows keep their wire form.

use super::{ELEMENT_TYPES, LoadOrder, Subscription};
use crate::codec::decode_server;
use crate::ids::SeqId;
use crate::json::{Object, array, field, items, number_field, text_field};
use crate::message::{Row, ServerMessage};
use crate::session::{Load, SubscriptionEvent};
use crate::time::Millis;

impl Subscription {
    /// Returns `None` in the middle of a commit or a load, when the resume point is ahead of the rows.
    pub(crate) fn save(&self) -> Option<String> {
        let kept = self.rows.as_ref().filter(|kept| kept.is_settled())?;
        let mut saved = Object::new();
        saved.number("from", self.resume_point().map(|seq| seq.0));
        saved.text("history", self.history.as_deref().unwrap_or_default());
        saved.raw("ack", &kept.rows.acknowledgement());
        if let Some(types) = &self.element_types {
            saved.raw(ELEMENT_TYPES, types);
        }
        saved.raw(
            "rows",
            &array(kept.rows.rows().map(|(_, row)| row.as_json())),
        );
        Some(saved.end())
    }

    /// Starts offline with the saved rows. Text that is not a saved result is ignored, because the server has the rows too.
    pub(crate) fn restore(&mut self, saved: &str, now: Millis) {
        let ack = field(saved, "ack").unwrap_or_default();
        let rows = items(saved, "rows")
            .into_iter()
            .map(Row::from_json)
            .collect();
        let (Ok(ServerMessage::SubscriptionAck(ack)), Ok(rows), Some(kept)) =
            (decode_server(ack), rows, &mut self.rows)
        else {
            return;
        };
        self.order = LoadOrder::of(&ack);
        self.element_types = field(saved, ELEMENT_TYPES).map(str::to_owned);
        self.resume = number_field(saved, "from").map(SeqId);
        self.history = Some(text_field(saved, "history").unwrap_or_default());
        let (control, load) = (ack.batch_control, Load::Fresh);
        let acknowledged = SubscriptionEvent::Acknowledged { ack, load };
        self.events.push(acknowledged.clone());
        let batch = SubscriptionEvent::Batch { rows, control };
        for event in [
            acknowledged,
            batch,
            SubscriptionEvent::Live,
            SubscriptionEvent::Offline,
        ] {
            kept.apply(event, now);
        }
    }
}
