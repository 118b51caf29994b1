//! Converts a browser WebSocket's events to session inputs.

use std::cell::Cell;
use std::rc::Rc;

use gloo_events::EventListener;
use kalam_link_core::session::{Dial, Input};
use wasm_bindgen::prelude::*;
use web_sys::{CloseEvent, Event, MessageEvent, WebSocket};

/// A WebSocket with its event listeners. Dropping it closes the socket and stops its events.
pub(super) struct Socket {
    socket: WebSocket,
    _listeners: [EventListener; 3],
}

impl Socket {
    pub fn open(dial: &Dial, send_input: impl Fn(Input) + 'static) -> Result<Self, JsValue> {
        let (socket, connection, was_open) = (
            WebSocket::new(&dial.url)?,
            dial.connection,
            Cell::new(false),
        );
        let on_event = Rc::new(move |event: &Event| {
            send_input(if let Some(message) = event.dyn_ref::<MessageEvent>() {
                Input::Frame {
                    connection,
                    frame: message.data().as_string().unwrap_or_default(),
                }
            } else if let Some(close) = event.dyn_ref::<CloseEvent>() {
                match was_open.get() {
                    true => Input::Closed {
                        connection,
                        code: Some(close.code()),
                        reason: close.reason(),
                    },
                    false => Input::Failed {
                        connection,
                        status: None,
                        message: "could not open a socket".to_owned(),
                    },
                }
            } else {
                was_open.set(true);
                Input::Opened { connection }
            });
        });
        let listen = |name| {
            let on_event = Rc::clone(&on_event);
            EventListener::new(&socket, name, move |event| on_event(event))
        };
        Ok(Self {
            _listeners: ["open", "message", "close"].map(listen),
            socket,
        })
    }

    pub fn send(&self, text: &str) {
        // Sending fails only before the socket is open, and a session sends nothing then.
        let _ = self.socket.send_with_str(text);
    }

    pub fn close(&self, code: u16, reason: &str) {
        // The socket is abandoned even if closing fails.
        let _ = self.socket.close_with_code_and_reason(code, reason);
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.close(1_000, "");
    }
}
