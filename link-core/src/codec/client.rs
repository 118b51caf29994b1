//! Encodes client messages.

use super::Frame;
use crate::BytesEncoding;
use crate::json::Object;
use crate::message::{
    Authenticate, ClientMessage, Credentials, Params, Query, SubscribeOptions, SubscriptionRequest,
};

/// Encodes a client message.
#[must_use]
pub fn encode_client(message: &ClientMessage<Params>) -> Frame {
    let mut object = Object::new();
    match message {
        ClientMessage::Authenticate(authenticate) => add_authenticate(authenticate, &mut object),
        ClientMessage::Subscribe {
            subscription,
            seq_sum,
            waits_for_schema,
        } => {
            object.text("type", "subscribe");
            object.raw("subscription", &subscription_object(subscription));
            object.number("seq_sum", *seq_sum);
            if *waits_for_schema {
                object.raw("waits_for_schema", "true");
            }
        }
        ClientMessage::NextBatch {
            subscription_id,
            last_seq_id,
        } => {
            object.text("type", "next_batch");
            object.text("subscription_id", subscription_id.as_str());
            object.number("last_seq_id", last_seq_id.map(|seq| seq.0));
        }
        ClientMessage::Unsubscribe { subscription_id } => {
            object.text("type", "unsubscribe");
            object.text("subscription_id", subscription_id.as_str());
        }
        ClientMessage::Ping => object.text("type", "ping"),
        ClientMessage::Query(query) => add_query(query, &mut object),
        ClientMessage::Sync { id } => {
            object.text("type", "sync");
            object.number("id", Some(*id));
        }
    }
    object.end()
}

fn add_authenticate(authenticate: &Authenticate, object: &mut Object) {
    object.text("type", "authenticate");
    match &authenticate.credentials {
        Credentials::Jwt { token } => {
            object.text("method", "jwt");
            object.text("token", token);
        }
        Credentials::Basic { username, password } => {
            object.text("method", "basic");
            object.text("username", username);
            object.text("password", password);
        }
    }
    match authenticate.options.bytes {
        Some(BytesEncoding::Array) => object.text("bytes", "array"),
        Some(BytesEncoding::Base64) => object.text("bytes", "base64"),
        None => {}
    }
    if authenticate.options.deltas {
        object.raw("deltas", "true");
    }
}

fn subscription_object(subscription: &SubscriptionRequest<Params>) -> String {
    let mut object = Object::new();
    object.text("id", subscription.id.as_str());
    object.text("sql", &subscription.sql);
    if let Some(params) = &subscription.params {
        object.raw("params", params.as_json());
    }
    if let Some(options) = &subscription.options {
        object.raw("options", &options_object(options));
    }
    object.end()
}

fn options_object(options: &SubscribeOptions) -> String {
    let mut object = Object::new();
    object.number("batch_size", options.batch_size.map(u64::from));
    object.number("last_rows", options.last_rows);
    object.number("from", options.from.map(|seq| seq.0));
    object.end()
}

fn add_query(query: &Query<Params>, object: &mut Object) {
    object.text("type", "query");
    object.text("id", &query.id);
    object.text("sql", &query.sql);
    if let Some(params) = &query.params {
        object.raw("params", params.as_json());
    }
    if let Some(namespace) = &query.namespace_id {
        object.text("namespace_id", namespace);
    }
    if let Some(request_id) = &query.request_id {
        object.text("request_id", request_id);
    }
    if let Some(transaction) = &query.transaction {
        object.text("transaction", transaction);
    }
}
