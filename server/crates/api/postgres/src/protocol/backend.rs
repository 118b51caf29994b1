//! Encodes the messages of the server.

use std::borrow::Cow;

use bytes::{BufMut, BytesMut};
use pgwire::messages::Message;
use pgwire::messages::data::NoData;
use pgwire::messages::response::{ErrorResponse, NoticeResponse};

use crate::protocol::error::Error;
use crate::protocol::types::{self, Column};
use crate::protocol::values::Formats;

/// The messages that have not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct Output(pub BytesMut);

/// The severity of an ErrorResponse or a NoticeResponse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Severity {
    Notice,
    Warning,
    Error,
    Fatal,
}

impl Output {
    pub(crate) fn send<M: Message>(&mut self, message: &M) {
        if let Some(tag) = M::message_type() {
            self.0.put_u8(tag);
        }
        // `Message::encode` would reject some valid messages of more than 30,000 bytes.
        self.0.put_u32(message.message_length() as u32);
        message
            .encode_body(&mut self.0)
            .expect("the server's messages are plain data");
    }

    pub(crate) fn report(&mut self, severity: Severity, error: Error) {
        let name = format!("{severity:?}").to_ascii_uppercase();
        let required = [
            (b'S', name.clone()),
            (b'V', name),
            (
                b'C',
                error
                    .details
                    .raised_code
                    .as_deref()
                    .unwrap_or(error.code)
                    .to_owned(),
            ),
            (b'M', error.message),
        ];
        let fields = required
            .into_iter()
            .chain(error.details.fields)
            .map(|(kind, text)| (kind, without_zero_bytes(&text).into_owned()))
            .collect();
        match severity {
            Severity::Notice | Severity::Warning => self.send(&NoticeResponse::new(fields)),
            Severity::Error | Severity::Fatal => self.send(&ErrorResponse::new(fields)),
        }
    }

    /// Sends a CommandComplete whose tag is `words`, followed by the number of rows if there is one.
    pub(crate) fn complete(&mut self, (words, rows): (&str, Option<u64>)) -> Result<(), Error> {
        self.send_with(b'C', |out| {
            out.extend_from_slice(words.as_bytes());
            if let Some(rows) = rows {
                out.put_u8(b' ');
                serde_json::to_writer(out.writer(), &rows).expect("writing to memory cannot fail");
            }
            out.put_u8(0);
            Ok(())
        })
    }

    /// Sends a RowDescription, or NoData if there are no columns.
    pub(crate) fn describe(&mut self, columns: &[Column], formats: &Formats) -> Result<(), Error> {
        if columns.is_empty() {
            self.send(&NoData::new());
            return Ok(());
        }
        formats.check(columns.len())?;
        self.send_with(b'T', |out| {
            out.put_u16(columns.len() as u16);
            for (index, column) in columns.iter().enumerate() {
                out.put_slice(without_zero_bytes(&column.name).as_bytes());
                // The end of the name, no table oid and no attribute number.
                out.put_slice(&[0; 7]);
                out.put_u32(column.pg_type.oid());
                out.put_i16(types::length(&column.pg_type));
                out.put_i32(column.modifier);
                out.put_i16(formats.is_binary(index).into());
            }
            Ok(())
        })
    }

    /// Sends a message whose body is written in place. An error leaves no partial message.
    pub(crate) fn send_with(
        &mut self,
        tag: u8,
        write: impl FnOnce(&mut BytesMut) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let start = self.0.len();
        self.0.put_slice(&[tag, 0, 0, 0, 0]);
        write(&mut self.0).inspect_err(|_| self.0.truncate(start))?;
        let length = (self.0.len() - start - 1) as u32;
        self.0[start + 1..][..4].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }
}

/// Replaces the bytes that would end a string of the protocol. Messages can quote users' values.
fn without_zero_bytes(text: &str) -> Cow<'_, str> {
    if text.contains('\0') {
        return text.replace('\0', "\u{fffd}").into();
    }
    text.into()
}
