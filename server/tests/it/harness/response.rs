//! A fully buffered HTTP response, with helpers for assertions.

use reqwest::header::HeaderMap;
use serde_json::Value;

/// The status, headers and body of an HTTP response.
pub struct TestResponse {
    pub status: u16,
    pub headers: HeaderMap,
    pub bytes: Vec<u8>,
}

impl TestResponse {
    /// Sends a request and reads the whole response.
    pub async fn of(request: reqwest::RequestBuilder) -> Self {
        let response = request.send().await.unwrap();
        let (status, headers) = (response.status().as_u16(), response.headers().clone());
        Self {
            status,
            headers,
            bytes: response.bytes().await.unwrap().to_vec(),
        }
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.bytes).unwrap()
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.bytes)
            .unwrap_or_else(|_| panic!("{}: no JSON: {}", self.status, self.text()))
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).map(|value| value.to_str().unwrap())
    }

    /// Returns the error code in the envelope, or an empty string.
    pub fn code(&self) -> String {
        self.json()["error"]["code"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Returns the HTTP status and error code of a rejected request.
    pub fn status_and_code(&self) -> (u16, String) {
        (self.status, self.code())
    }

    /// Returns the body without `took`, which differs on every request.
    pub fn text_without_took(&self) -> String {
        let (before, rest) = self
            .text()
            .split_once("\"took\":")
            .unwrap_or_else(|| panic!("no took: {}", self.text()));
        let end = rest.find([',', '}']).unwrap();
        format!("{before}{}", &rest[end..])
    }
}
