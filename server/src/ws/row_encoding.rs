//! The options with which a client chooses how it receives rows, in the query string or in `authenticate`. They are
//! read separately because the type of that message is a released API that cannot gain fields.

use kalam_engine::live::Conn;
use kalam_link_core::BytesEncoding;
use serde::{Deserialize, Serialize};

/// The requested options. An absent option leaves the connection as it is.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct RowEncoding {
    pub bytes: Option<BytesEncoding>,
    pub deltas: Option<bool>,
}

impl RowEncoding {
    /// Reads the options of an `authenticate` message.
    pub fn of_message(text: &str) -> Result<Self, &'static str> {
        serde_json::from_str(text)
            .map_err(|_| "`bytes` must be `array` or `base64`, and `deltas` must be a boolean")
    }

    pub fn apply(self, conn: &mut Conn) {
        if let Some(bytes) = self.bytes {
            conn.set_bytes_encoding(bytes);
        }
        if self.deltas == Some(true) {
            conn.enable_deltas();
        }
    }
}
