//! Detects a dead connection. Any frame shows that the server is alive, and after an idle period the session sends a
//! ping.

use super::HeartbeatOptions;
use crate::time::Millis;

/// The heartbeat timer of one connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct Heartbeat {
    options: HeartbeatOptions,
    state: State,
}

/// The time of the last frame, or of the unanswered ping.
#[derive(Clone, Copy, Debug)]
enum State {
    Alive { at: Millis },
    PingSent { at: Millis },
}

/// The action that the heartbeat requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HeartbeatAction {
    Nothing,
    Ping,
    Dead,
}

impl Heartbeat {
    pub(super) fn new(options: HeartbeatOptions, now: Millis) -> Self {
        Self {
            options,
            state: State::Alive { at: now },
        }
    }

    pub(super) fn record_frame(&mut self, now: Millis) {
        self.state = State::Alive { at: now };
    }

    pub(super) fn deadline(&self) -> Millis {
        match self.state {
            State::Alive { at } => at.plus_ms(self.options.idle_ms),
            State::PingSent { at } => at.plus_ms(self.options.answer_ms),
        }
    }

    pub(super) fn timer(&mut self, now: Millis) -> HeartbeatAction {
        if now < self.deadline() {
            return HeartbeatAction::Nothing;
        }
        match self.state {
            State::PingSent { .. } => HeartbeatAction::Dead,
            State::Alive { .. } => self.probe(now),
        }
    }

    /// Requests a ping immediately, unless one is already in flight.
    pub(super) fn probe(&mut self, now: Millis) -> HeartbeatAction {
        match self.state {
            State::Alive { .. } => {
                self.state = State::PingSent { at: now };
                HeartbeatAction::Ping
            }
            State::PingSent { .. } => HeartbeatAction::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    #[cfg(target_arch = "wasm32")]
    use wasm_bindgen_test::wasm_bindgen_test as test;

    const OPTIONS: HeartbeatOptions = HeartbeatOptions {
        idle_ms: 20,
        answer_ms: 10,
    };

    #[test]
    fn a_silent_server_is_pinged_and_then_declared_dead() {
        let mut heartbeat = Heartbeat::new(OPTIONS, Millis(0));
        assert_eq!(heartbeat.timer(Millis(19)), HeartbeatAction::Nothing);
        assert_eq!(heartbeat.timer(Millis(20)), HeartbeatAction::Ping);
        assert_eq!(heartbeat.timer(Millis(29)), HeartbeatAction::Nothing);
        assert_eq!(heartbeat.timer(Millis(30)), HeartbeatAction::Dead);
    }

    #[test]
    fn any_frame_is_a_sign_of_life() {
        let mut heartbeat = Heartbeat::new(OPTIONS, Millis(0));
        heartbeat.record_frame(Millis(15));
        assert_eq!(heartbeat.timer(Millis(34)), HeartbeatAction::Nothing);
        assert_eq!(heartbeat.timer(Millis(35)), HeartbeatAction::Ping);
        heartbeat.record_frame(Millis(40));
        assert_eq!(heartbeat.deadline(), Millis(60));
    }

    #[test]
    fn a_late_timer_pings_before_it_gives_up() {
        let mut heartbeat = Heartbeat::new(OPTIONS, Millis(0));
        assert_eq!(heartbeat.timer(Millis(100_000)), HeartbeatAction::Ping);
    }
}
