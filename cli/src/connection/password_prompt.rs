//! The question for a password.

use std::io::{ErrorKind, IsTerminal as _};
use std::mem::MaybeUninit;

use crate::error::Error;

/// # Errors
///
/// [`Error::NoPassword`] where nobody can answer, [`Error::Interrupted`] after Ctrl-C.
pub fn ask_password(user: &str, url: &str) -> Result<String, Error> {
    let nobody = || Error::NoPassword {
        user: user.to_owned(),
    };
    if !std::io::stdin().is_terminal() {
        return Err(nobody());
    }
    let _deaf = IgnoredInterrupts::begin();
    let _quiet = QuietTerminal::begin();
    rpassword::prompt_password(format!("Password of {user} at {url}: ")).map_err(
        |error| match error.kind() {
            ErrorKind::Interrupted => Error::Interrupted,
            _ => nobody(),
        },
    )
}

/// SIGINT does nothing while this lives. The question raises it at Ctrl-C before it gives the terminal back: the program
/// would end and leave one that shows nothing of what is typed.
struct IgnoredInterrupts {
    before: libc::sigaction,
}

impl IgnoredInterrupts {
    fn begin() -> Self {
        let mut before = MaybeUninit::<libc::sigaction>::zeroed();
        // SAFETY: zeros are a valid `sigaction`, and the call reads one and writes the other.
        let before = unsafe {
            let mut ignore = MaybeUninit::<libc::sigaction>::zeroed().assume_init();
            ignore.sa_sigaction = libc::SIG_IGN;
            libc::sigaction(libc::SIGINT, &raw const ignore, before.as_mut_ptr());
            before.assume_init()
        };
        Self { before }
    }
}

impl Drop for IgnoredInterrupts {
    fn drop(&mut self) {
        // SAFETY: `before` is what the system gave.
        unsafe { libc::sigaction(libc::SIGINT, &raw const self.before, std::ptr::null_mut()) };
    }
}

/// The terminal hands over Ctrl-C as a character, and shows nothing. The question does the same, but only after it is on
/// the screen: who answered at once would see what was typed, and press Ctrl-C in vain.
struct QuietTerminal {
    before: libc::termios,
}

impl QuietTerminal {
    fn begin() -> Option<Self> {
        let mut before = MaybeUninit::<libc::termios>::uninit();
        // SAFETY: the call fills the `termios` if it gives 0.
        let before = unsafe {
            if libc::tcgetattr(libc::STDIN_FILENO, before.as_mut_ptr()) != 0 {
                return None;
            }
            before.assume_init()
        };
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

impl Drop for QuietTerminal {
    fn drop(&mut self) {
        Self::set(&self.before);
    }
}
