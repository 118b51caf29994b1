//! Reads standard input in a way that Ctrl-C can interrupt.

use std::io::{self, BufRead as _, Write as _};

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::error::Error;
use crate::shell::Interrupts;

/// Reads until the end of the input.
///
/// # Errors
///
/// [`Error::Interrupted`] or [`Error::Read`].
pub async fn read_all(interrupts: &Interrupts) -> Result<Vec<u8>, Error> {
    let mut all = Vec::new();
    loop {
        interrupts.interruptible(wait_until_readable()).await?;
        let mut stdin = io::stdin().lock();
        // Consume the whole buffer, because the readiness check does not see buffered bytes.
        let length = match stdin.fill_buf() {
            Ok(read) => {
                all.extend_from_slice(read);
                read.len()
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(source) => {
                let path = "-".into();
                return Err(Error::Read { path, source });
            }
        };
        if length == 0 {
            return Ok(all);
        }
        stdin.consume(length);
    }
}

/// Asks for confirmation on the terminal. Only a reply that starts with `y` confirms.
///
/// # Errors
///
/// [`Error::Interrupted`] or [`Error::Terminal`].
pub async fn confirm(question: &str, interrupts: &Interrupts) -> Result<bool, Error> {
    let mut stderr = io::stderr();
    let asked = stderr
        .write_all(question.as_bytes())
        .and_then(|()| stderr.flush());
    asked.map_err(Error::Terminal)?;
    interrupts.interruptible(wait_until_readable()).await?;
    let mut answer = String::new();
    io::stdin()
        .read_line(&mut answer)
        .map_err(Error::Terminal)?;
    Ok(answer.trim_start().starts_with(['y', 'Y']))
}

/// Waits until standard input is readable or closed. A terminal becomes readable after each complete line.
async fn wait_until_readable() -> Result<(), Error> {
    // SAFETY: standard input is never closed, so its descriptor stays valid for the life of the process.
    let watched = unsafe { AsyncFd::register_with_interest(io::stdin(), Interest::READABLE) };
    match watched {
        Ok(descriptor) => descriptor
            .readable()
            .await
            .map(drop)
            .map_err(Error::Terminal),
        // Regular files cannot be polled, but they are always readable.
        Err(_) => Ok(()),
    }
}
