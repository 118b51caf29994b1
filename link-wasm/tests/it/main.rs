//! Tests the link with a JavaScript host, in a browser.

#![cfg(target_arch = "wasm32")]

mod driver;

wasm_bindgen_test::wasm_bindgen_test_configure!(run_in_browser);
