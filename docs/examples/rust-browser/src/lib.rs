//! A notes app that stays in sync across all of a user's browser windows.
#![cfg(target_arch = "wasm32")]

use kalam_link_wasm::browser::{Auth, Client, Live, LiveRows, json};
use wasm_bindgen::prelude::*;
use web_sys::Element;

const TABLE: &str = "CREATE USER TABLE IF NOT EXISTS notes (id BIGINT PRIMARY KEY DEFAULT SNOWFLAKE_ID(), body TEXT)";

/// A signed-in client and the live query that renders its notes.
#[wasm_bindgen]
pub struct Notes {
    client: Client,
    _live: Live,
}

#[wasm_bindgen]
impl Notes {
    /// Signs in, and keeps `list` updated with the ten newest notes. `url` may list a cluster's nodes, with commas.
    pub async fn open(
        url: &str,
        user: String,
        password: String,
        list: Element,
    ) -> Result<Self, JsError> {
        let urls = Vec::from_iter(url.split(','));
        let client = Client::with_failover(urls[0], &urls[1..], Auth::Password { user, password });
        client.query(TABLE, &[]).await?;
        // With Leptos, Yew or Dioxus, this callback would set a signal.
        let live = client.live(
            "SELECT body FROM notes ORDER BY id DESC LIMIT 10",
            &[],
            move |rows| {
                list.set_text_content(Some(&rows.map_or_else(|error| error.to_string(), lines)));
            },
        );
        Ok(Self {
            client,
            _live: live,
        })
    }

    /// Inserts a note. The live query then shows it.
    pub async fn add(&self, body: &str) -> Result<(), JsError> {
        self.client
            .query("INSERT INTO notes (body) VALUES ($1)", &[json!(body)])
            .await?;
        Ok(())
    }
}

fn lines(rows: &LiveRows) -> String {
    let bodies = rows
        .rows()
        .filter_map(|(_, row)| Some(format!("\n{}", row.get("body")?.as_str()?)));
    format!("{:?}{}", rows.status(), String::from_iter(bodies))
}
