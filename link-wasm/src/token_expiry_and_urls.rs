//! JavaScript bindings for token expiry and WebSocket URLs.

use kalam_link_core::auth::Token;
use kalam_link_core::http;
use wasm_bindgen::prelude::*;

/// Returns the time from which `token` should be refreshed before use, in milliseconds since the Unix epoch. Returns
/// `None` if it has no known expiry.
#[wasm_bindgen(js_name = refreshAt)]
#[must_use]
#[expect(clippy::cast_precision_loss, reason = "JavaScript's times are doubles")]
pub fn refresh_at_ms(token: &str) -> Option<f64> {
    Token::new(token).refresh_at_ms().map(|ms| ms as f64)
}

/// Returns a server's WebSocket URL: `http://host:8080` becomes `ws://host:8080/v1/ws`.
#[wasm_bindgen(js_name = websocketUrl)]
#[must_use]
pub fn websocket_url(base: &str) -> String {
    http::websocket_url(base)
}
