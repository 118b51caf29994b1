//! Reads the settings of the terminal, so that they can be restored.

use std::mem::MaybeUninit;

/// Returns the settings of the terminal on standard input.
pub fn terminal_settings() -> Option<libc::termios> {
    let mut settings = MaybeUninit::uninit();
    // SAFETY: the pointer is valid for writing a `termios`.
    let status = unsafe { libc::tcgetattr(libc::STDIN_FILENO, settings.as_mut_ptr()) };
    // SAFETY: the structure is initialised if the call succeeded.
    (status == 0).then(|| unsafe { settings.assume_init() })
}
