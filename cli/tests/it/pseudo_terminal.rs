//! Runs a command in a pseudoterminal and emulates its screen.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::num::NonZeroU16;
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Condvar, Mutex};

/// A process in a pseudoterminal, which is killed on drop.
pub struct Terminal {
    child: Child,
    master: File,
    screen: Arc<(Mutex<Screen>, Condvar)>,
}

/// The emulated screen.
struct Screen {
    parser: vt100::Parser,
    /// Whether the process has closed the terminal.
    closed: bool,
}

const ROWS: u16 = 24;
const COLUMNS: u16 = 80;

impl Terminal {
    pub fn start(mut command: Command) -> Self {
        let (master, slave) = pair();
        let stdio = || Stdio::from(slave.try_clone().unwrap());
        command
            .env("TERM", "xterm-256color")
            .stdin(stdio())
            .stdout(stdio())
            .stderr(stdio());
        // SAFETY: all calls are safe between fork and exec. They start a new session on this terminal and restore the
        // default SIGINT action, in case the test runner ignores that signal.
        unsafe {
            command.pre_exec(|| {
                libc::signal(libc::SIGINT, libc::SIG_DFL);
                if libc::setsid() < 0 || libc::ioctl(0, libc::TIOCSCTTY, 0) < 0 {
                    return Err(std::io::Error::last_os_error());
                }
                Ok(())
            });
        }
        let child = command.spawn().unwrap();
        drop(command);
        drop(slave);
        let screen = Arc::new((
            Mutex::new(Screen {
                parser: vt100::Parser::new(size(ROWS), size(COLUMNS), 1_000),
                closed: false,
            }),
            Condvar::new(),
        ));
        let reader = master.try_clone().unwrap();
        let shared = Arc::clone(&screen);
        let replies = master.try_clone().unwrap();
        std::thread::spawn(move || read(reader, replies, &shared));
        Self {
            child,
            master,
            screen,
        }
    }

    pub fn send(&mut self, text: &str) {
        self.master.write_all(text.as_bytes()).unwrap();
    }

    /// Waits until the screen satisfies the predicate. On a timeout, the panic shows the screen.
    pub fn wait(&self, what: &str, wanted: impl Fn(&str) -> bool) {
        let (lock, changed) = &*self.screen;
        let mut screen = lock.lock().unwrap();
        loop {
            let contents = screen.parser.screen().contents();
            if wanted(&contents) {
                return;
            }
            assert!(
                !screen.closed,
                "{what} did not appear before the process exited:\n{contents}"
            );
            let (next, timeout) = changed.wait_timeout(screen, WAIT_TIMEOUT).unwrap();
            screen = next;
            assert!(!timeout.timed_out(), "{what} did not appear:\n{contents}");
        }
    }

    pub fn wait_for(&self, text: &str) {
        self.wait(text, |contents| contents.contains(text));
    }

    pub fn resize(&self, rows: u16, columns: u16) {
        self.screen
            .0
            .lock()
            .unwrap()
            .parser
            .screen_mut()
            .set_size(size(rows), size(columns));
        set_size(&self.master, rows, columns);
    }

    pub fn wait_for_exit(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }

    /// Returns whether anything on the screen is coloured.
    pub fn is_colored(&self) -> bool {
        let screen = self.screen.0.lock().unwrap();
        let screen = screen.parser.screen();
        let mut positions = (0..ROWS).flat_map(|row| (0..COLUMNS).map(move |column| (row, column)));
        positions.any(|(row, column)| {
            let cell = screen.cell(row, column);
            cell.is_some_and(|cell| cell.fgcolor() != vt100::Color::Default)
        })
    }

    /// Returns whether the terminal is back in its normal mode, with echo and line buffering.
    pub fn is_in_normal_mode(&self) -> bool {
        use std::os::fd::AsRawFd as _;
        let mut settings = std::mem::MaybeUninit::<libc::termios>::uninit();
        // SAFETY: the pointer is valid for writing a `termios`.
        let settings = unsafe {
            assert_eq!(
                libc::tcgetattr(self.master.as_raw_fd(), settings.as_mut_ptr()),
                0
            );
            settings.assume_init()
        };
        let usual = libc::ECHO | libc::ICANON | libc::ISIG;
        settings.c_lflag & usual == usual
    }
}

fn size(number: u16) -> NonZeroU16 {
    NonZeroU16::new(number).unwrap()
}

// This timeout only prevents a hang. It asserts nothing about speed.
pub const WAIT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(120);

impl Drop for Terminal {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn read(mut reader: File, mut replies: File, shared: &(Mutex<Screen>, Condvar)) {
    let mut buffer = [0_u8; 4096];
    loop {
        let count = reader.read(&mut buffer).unwrap_or(0);
        let mut screen = shared.0.lock().unwrap();
        screen.closed = count == 0;
        screen.parser.process(&buffer[..count]);
        // Reply to cursor position queries, as a real terminal does.
        if buffer[..count].windows(4).any(|bytes| bytes == b"\x1b[6n") {
            let (row, column) = screen.parser.screen().cursor_position();
            let _ = write!(replies, "\x1b[{};{}R", row + 1, column + 1);
        }
        shared.1.notify_all();
        if count == 0 {
            return;
        }
    }
}

fn pair() -> (File, OwnedFd) {
    let (mut master, mut slave) = (0, 0);
    // SAFETY: both output pointers are valid, and the null pointers select the system's defaults.
    let status = unsafe {
        libc::openpty(
            &raw mut master,
            &raw mut slave,
            std::ptr::null_mut(),
            std::ptr::null(),
            std::ptr::null(),
        )
    };
    assert_eq!(status, 0);
    // SAFETY: the call just created both descriptors, and they have no other owner.
    let (master, slave) = unsafe { (File::from_raw_fd(master), OwnedFd::from_raw_fd(slave)) };
    set_size(&master, ROWS, COLUMNS);
    (master, slave)
}

fn set_size(master: &File, rows: u16, columns: u16) {
    use std::os::fd::AsRawFd as _;
    let size = libc::winsize {
        ws_row: rows,
        ws_col: columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    // SAFETY: the call only reads the given `winsize`.
    assert_eq!(
        unsafe { libc::ioctl(master.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) },
        0
    );
}
