//! Prompts for a password on the terminal.

use std::io::{ErrorKind, IsTerminal as _};
use std::mem::MaybeUninit;

use crate::error::Error;
use crate::terminal::terminal_settings;

/// Reads a password without echoing it.
///
/// # Errors
///
/// [`Error::NoPassword`] without a terminal, or [`Error::Interrupted`] after Ctrl-C.
pub fn ask_password(user: &str, url: &str) -> Result<String, Error> {
    let no_password = || Error::NoPassword {
        user: user.to_owned(),
    };
    if !std::io::stdin().is_terminal() {
        return Err(no_password());
    }
    let _ignore_sigint = IgnoreSigintGuard::begin();
    let _no_echo = NoEchoGuard::begin();
    rpassword::prompt_password(format!("Password for {user} at {url}: ")).map_err(|error| {
        match error.kind() {
            ErrorKind::Interrupted => Error::Interrupted,
            _ => no_password(),
        }
    })
}

/// A guard that ignores SIGINT. On Ctrl-C, `rpassword` raises SIGINT before it restores the terminal, so the process
/// would exit and leave echo turned off.
struct IgnoreSigintGuard {
    before: libc::sigaction,
}

impl IgnoreSigintGuard {
    fn begin() -> Self {
        let mut before = MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: an all-zero `sigaction` is valid, and the call reads the first pointer and writes the second.
        let before = unsafe {
            let mut ignore = MaybeUninit::<libc::sigaction>::zeroed().assume_init();
            ignore.sa_sigaction = libc::SIG_IGN;
            libc::sigaction(libc::SIGINT, &raw const ignore, before.as_mut_ptr());
            before.assume_init()
        };
        Self { before }
    }
}

impl Drop for IgnoreSigintGuard {
    fn drop(&mut self) {
        // SAFETY: `before` is the value that `sigaction` returned.
        unsafe { libc::sigaction(libc::SIGINT, &raw const self.before, std::ptr::null_mut()) };
    }
}

/// A guard that turns off echo and delivers Ctrl-C as a character. `rpassword` does the same, but only after it has
/// printed the prompt. Input typed in between would be echoed, and a Ctrl-C would be lost.
struct NoEchoGuard {
    before: libc::termios,
}

impl NoEchoGuard {
    fn begin() -> Option<Self> {
        let before = terminal_settings()?;
        let mut quiet = before;
        quiet.c_lflag &= !(libc::ECHO | libc::ICANON | libc::ISIG);
        quiet.c_cc[libc::VMIN] = 1;
        quiet.c_cc[libc::VTIME] = 0;
        Self::set(&quiet);
        Some(Self { before })
    }

    fn set(state: &libc::termios) {
        // SAFETY: the call only reads `state`.
        unsafe { libc::tcsetattr(libc::STDIN_FILENO, libc::TCSANOW, state) };
    }
}

impl Drop for NoEchoGuard {
    fn drop(&mut self) {
        Self::set(&self.before);
    }
}
