//! Measures how long a command takes to show its first prompt in a pseudoterminal.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use crate::Failure;
use crate::row_marker::find;

/// The cursor position query. The line editor sends it and blocks until it gets a reply.
const CURSOR_POSITION_QUERY: &[u8] = b"\x1b[6n";
const CURSOR_POSITION_REPLY: &[u8] = b"\x1b[1;1R";

/// Timeout for the prompt, generous enough for any machine.
const TIMEOUT_MS: libc::c_int = 60_000;

/// Returns the time from starting the process until it has written `prompt`.
pub fn time_to(prompt: &str, mut command: Command) -> Result<Duration, Failure> {
    let (mut terminal, slave) = terminal()?;
    command
        .env("TERM", "xterm-256color")
        .stdin(slave.try_clone()?)
        .stdout(slave.try_clone()?)
        .stderr(slave);
    // SAFETY: both calls are safe between fork and exec. They start a new session with this terminal as its controlling
    // terminal.
    unsafe {
        command.pre_exec(|| {
            if libc::setsid() < 0 || libc::ioctl(0, libc::TIOCSCTTY, 0) < 0 {
                return Err(std::io::Error::last_os_error());
            }
            Ok(())
        });
    }
    let started = Instant::now();
    let mut child = command.spawn()?;
    // The command holds descriptors that would keep the terminal open after the process exits.
    drop(command);
    let seen = wait_for(prompt, &mut terminal);
    let elapsed = started.elapsed();
    child.kill()?;
    child.wait()?;
    seen.map(|()| elapsed)
}

fn wait_for(prompt: &str, terminal: &mut File) -> Result<(), Failure> {
    let mut screen = Vec::new();
    let mut buffer = [0; 4_096];
    while find(&screen, prompt.as_bytes()).is_none() {
        let mut ready = libc::pollfd {
            fd: terminal.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        // SAFETY: the pointer refers to exactly one valid `pollfd`.
        let readable = unsafe { libc::poll(&raw mut ready, 1, TIMEOUT_MS) } == 1;
        // A read error also means that the process has closed the terminal.
        let bytes = if readable {
            terminal.read(&mut buffer).unwrap_or_default()
        } else {
            0
        };
        if bytes == 0 {
            let text = String::from_utf8_lossy(&screen);
            return Err(format!("no prompt appeared: {text}").into());
        }
        if find(&buffer[..bytes], CURSOR_POSITION_QUERY).is_some() {
            terminal.write_all(CURSOR_POSITION_REPLY)?;
        }
        screen.extend_from_slice(&buffer[..bytes]);
    }
    Ok(())
}

/// Opens a pseudoterminal and returns its master and slave sides.
fn terminal() -> Result<(File, OwnedFd), Failure> {
    let (mut master, mut slave) = (0, 0);
    let size = libc::winsize {
        ws_row: 24,
        ws_col: 80,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: the output pointers are valid, and the name and the settings may be null.
    let status = unsafe {
        libc::openpty(
            &raw mut master,
            &raw mut slave,
            std::ptr::null_mut(),
            std::ptr::null(),
            &raw const size,
        )
    };
    if status != 0 {
        return Err(std::io::Error::last_os_error().into());
    }
    // SAFETY: the call just created both descriptors, and they have no other owner.
    Ok(unsafe { (File::from_raw_fd(master), OwnedFd::from_raw_fd(slave)) })
}
