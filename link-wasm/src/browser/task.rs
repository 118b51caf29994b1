//! The task that drives the browser client's session. Everything reaches it through a channel, so a listener can safely
//! call back into the client.

use std::collections::BTreeMap;
use std::rc::Rc;

use futures::StreamExt as _;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender};
use gloo_events::EventListener;
use gloo_timers::callback::Timeout;
use kalam_link_core::SubscriptionId;
use kalam_link_core::http::ReplyError;
use kalam_link_core::message::Credentials;
use kalam_link_core::session::{
    CredentialsFailure, CredentialsReason, Dial, HeartbeatOptions, Input, NetworkHint, Output,
    Session, SessionEvent, SessionOptions, Subscribe, SubscriptionEvent,
};
use kalam_link_core::time::Millis;
use wasm_bindgen::prelude::*;

use super::http::{Http, UNAUTHORIZED, message_of};
use super::socket::Socket;
use super::{Error, LiveRows, LiveStatus};
use crate::driver::whole;

#[wasm_bindgen]
extern "C" {
    #[wasm_bindgen(js_namespace = performance)]
    pub(super) fn now() -> f64;
}

type Listener = Box<dyn FnMut(Result<&LiveRows, Error>)>;

/// A message to the task.
pub(super) enum Message {
    Input(Input),
    Subscribe(Subscribe, Listener),
    Unsubscribe(SubscriptionId),
}

impl Message {
    /// Sends the message. The queue stays short, because the task drains it before the page's next event.
    pub fn post(self, task: &UnboundedSender<Self>) {
        // The task exits only after the last client has been dropped.
        let _ = task.unbounded_send(self);
    }
}

/// The state of the task.
pub(super) struct Task {
    session: Session,
    http: Rc<Http>,
    sender: UnboundedSender<Message>,
    listeners: BTreeMap<SubscriptionId, Listener>,
    socket: Option<Socket>,
    timer: Option<(Millis, Timeout)>,
}

impl Task {
    pub fn new(urls: Vec<String>, http: Rc<Http>, sender: UnboundedSender<Message>) -> Self {
        let options = SessionOptions {
            heartbeat: HeartbeatOptions::for_servers(urls.len()),
            urls,
            ..SessionOptions::new("")
        };
        let mut session = Session::new(options, js_sys::Math::random().to_bits());
        session.request_deltas();
        Self {
            session,
            http,
            sender,
            listeners: BTreeMap::new(),
            socket: None,
            timer: None,
        }
    }

    pub async fn run(mut self, mut messages: UnboundedReceiver<Message>) {
        let _hints = [
            ("online", NetworkHint::Online),
            ("offline", NetworkHint::Offline),
            ("focus", NetworkHint::Visible),
        ]
        .map(|(name, hint)| {
            let send_input = self.input_sender();
            EventListener::new(js_sys::global().unchecked_ref(), name, move |_| {
                send_input(Input::Network(hint))
            })
        });
        while let Some(message) = messages.next().await {
            match message {
                Message::Input(input) => self.feed(input),
                Message::Subscribe(request, listener) => {
                    self.listeners.insert(request.id.clone(), listener);
                    self.feed(Input::Subscribe(request));
                    self.feed(Input::Connect);
                }
                Message::Unsubscribe(id) => {
                    self.listeners.remove(&id);
                    self.feed(Input::Unsubscribe { id });
                }
            }
        }
    }

    fn input_sender(&self) -> impl Fn(Input) + use<> {
        let sender = self.sender.clone();
        move |input| Message::Input(input).post(&sender)
    }

    fn feed(&mut self, input: Input) {
        let now = Millis(whole(now()));
        if matches!(input, Input::Timer) {
            self.timer = None;
        }
        self.session.handle_input(input, now);
        loop {
            match (self.session.poll_output(now), &self.socket) {
                (Output::Wait(deadline), _) => return self.wait(deadline, now),
                (Output::Dial(dial), _) => self.dial(&dial),
                (Output::Send { frame, .. }, Some(socket)) => socket.send(&frame),
                (Output::Close { code, reason, .. }, Some(socket)) => socket.close(code, reason),
                (Output::Send { .. } | Output::Close { .. }, _) => {}
                (Output::NeedCredentials(reason), _) => self.request_credentials(reason),
                (Output::Event(event), _) => self.notify_listeners(event),
            }
        }
    }

    /// Sets the timer, unless it is already due earlier. The deadline moves with every frame, and firing early is
    /// cheaper than creating a timer each time.
    fn wait(&mut self, deadline: Option<Millis>, now: Millis) {
        if let Some(at) = deadline
            && self.timer.as_ref().is_none_or(|(set, _)| at < *set)
        {
            let (send_input, delay) = (
                self.input_sender(),
                i32::try_from(at.since_ms(now) + 1).unwrap_or(i32::MAX),
            );
            self.timer = Some((
                at,
                Timeout::new(delay.unsigned_abs(), move || send_input(Input::Timer)),
            ));
        }
    }

    fn dial(&mut self, dial: &Dial) {
        match Socket::open(dial, self.input_sender()) {
            Ok(socket) => self.socket = Some(socket),
            Err(error) => self.input_sender()(Input::Failed {
                connection: dial.connection,
                status: None,
                message: message_of(&error),
            }),
        }
    }

    fn request_credentials(&self, reason: CredentialsReason) {
        let (http, send_input) = (Rc::clone(&self.http), self.input_sender());
        let has_rows = self
            .listeners
            .keys()
            .filter_map(|id| self.session.rows(id))
            .any(|rows| rows.status() != LiveStatus::Loading);
        wasm_bindgen_futures::spawn_local(async move {
            let token = http.token(reason.into(), None).await;
            send_input(token.map(|token| Credentials::Jwt { token }).map_or_else(
                |error| {
                    let failure = match error {
                        Error::Reply(ReplyError::Auth {
                            status: UNAUTHORIZED,
                            ..
                        }) => CredentialsFailure::Permanent,
                        // A callback that has worked before is probably failing because the network is down, so retry
                        // it.
                        Error::NoToken(_) if !has_rows => CredentialsFailure::Permanent,
                        _ => CredentialsFailure::Temporary,
                    };
                    Input::CredentialsFailed {
                        failure,
                        message: error.to_string(),
                    }
                },
                Input::Credentials,
            ));
        });
    }

    fn notify_listeners(&mut self, event: SessionEvent) {
        match event {
            SessionEvent::Failed(error) => {
                for listener in self.listeners.values_mut() {
                    listener(Err(error.clone().into()));
                }
            }
            SessionEvent::Subscription {
                id,
                event: SubscriptionEvent::Ended(error),
            } => {
                if let Some(mut listener) = self.listeners.remove(&id) {
                    listener(Err(error.into()));
                }
            }
            SessionEvent::Subscription {
                id,
                event: SubscriptionEvent::Suspended(error),
            } => {
                if let Some(listener) = self.listeners.get_mut(&id) {
                    listener(Err(error.into()));
                }
            }
            SessionEvent::Subscription {
                id,
                event: SubscriptionEvent::RowsChanged,
            } => {
                if let Some((listener, rows)) =
                    self.listeners.get_mut(&id).zip(self.session.rows(&id))
                {
                    listener(Ok(rows));
                }
            }
            _ => {}
        }
    }
}
