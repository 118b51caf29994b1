//! Restores the terminal on a panic.
//!
//! Release builds abort on a panic without running destructors, so the line editor would otherwise leave the terminal
//! in raw mode.

use std::io::Write as _;

use crate::terminal::terminal_settings;

/// Escape sequences that show the cursor and turn off bracketed paste.
const RESET_TERMINAL: &[u8] = b"\x1b[?25h\x1b[?2004l";

/// Saves the terminal's settings and installs a panic hook that restores them. Does nothing without a terminal.
pub fn restore_terminal_on_panic() {
    let Some(settings) = terminal_settings() else {
        return;
    };
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // SAFETY: `settings` is a valid `termios` from `tcgetattr`. A failure no longer matters at this point.
        unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, &raw const settings) };
        // Leave the alternate screen first, or the panic message would disappear with it.
        crate::shell::live::leave_screen();
        let _ = std::io::stderr().write_all(RESET_TERMINAL);
        report(panic);
    }));
}
