//! A client-side model of a live query's rows, built from batches and changes.

use std::collections::BTreeMap;

use serde_json::Value;

use super::test_client::{Client, InitialSnapshot};

/// The current rows of one subscription, by key.
pub struct ClientRows {
    id: String,
    key: Vec<String>,
    rows: BTreeMap<String, Value>,
}

impl ClientRows {
    pub fn new(id: &str, load: &InitialSnapshot) -> Self {
        let fields = load.ack["key"].as_array().unwrap();
        let mut view = Self {
            id: id.to_owned(),
            key: fields
                .iter()
                .map(|field| field["name"].as_str().unwrap().to_owned())
                .collect(),
            rows: BTreeMap::new(),
        };
        view.load(load);
        view
    }

    /// Applies an initial snapshot or a resume on top of the current rows.
    pub fn load(&mut self, load: &InitialSnapshot) {
        for row in &load.rows {
            self.put(row);
        }
        for change in &load.changes {
            self.change(change);
        }
    }

    /// Replaces the rows with those of `other`.
    pub fn copy(&mut self, other: &Self) {
        self.rows.clone_from(&other.rows);
    }

    /// Applies a `change` message.
    pub fn change(&mut self, message: &Value) {
        assert_eq!(message["type"], "change", "{message}");
        assert_eq!(message["subscription_id"], self.id.as_str());
        if message["change_type"] == "delete" {
            for row in message["old_values"].as_array().unwrap() {
                self.rows.remove(&self.key_of(row));
            }
        } else {
            for row in message["rows"].as_array().unwrap() {
                self.put(row);
            }
        }
    }

    fn put(&mut self, row: &Value) {
        self.rows.insert(self.key_of(row), row.clone());
    }

    fn key_of(&self, row: &Value) -> String {
        let cells: Vec<&Value> = self
            .key
            .iter()
            .map(|name| row.get(name).unwrap_or_else(|| panic!("no {name}: {row}")))
            .collect();
        serde_json::to_string(&cells).unwrap()
    }

    /// Returns the given columns of each row, in key order.
    pub fn cells(&self, columns: &[&str]) -> Vec<Value> {
        self.rows
            .values()
            .map(|row| columns.iter().map(|name| row[*name].clone()).collect())
            .collect()
    }

    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Applies changes until the rows equal a SELECT's result, then applies any that are still in flight.
    pub async fn follow(&mut self, client: &mut Client, columns: &[&str], selected: &Value) {
        while !self.matches_select(columns, selected) {
            // If the change never arrives, this is the last line of the test's output.
            eprintln!("{}: waiting for {selected}", self.id);
            let message = client.next_of(&self.id).await;
            self.change(&message);
        }
        client.ping().await;
        for message in client.received_of(&self.id) {
            self.change(&message);
        }
        assert!(
            self.matches_select(columns, selected),
            "{}: {selected}",
            self.id
        );
    }

    /// Returns whether the rows equal a SELECT's result, ignoring order.
    pub fn matches_select(&self, columns: &[&str], selected: &Value) -> bool {
        sorted(self.cells(columns)) == sorted(selected.as_array().unwrap().clone())
    }
}

fn sorted(mut rows: Vec<Value>) -> Vec<String> {
    rows.sort_by_key(Value::to_string);
    rows.iter().map(Value::to_string).collect()
}
