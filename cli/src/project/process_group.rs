//! The child processes of `kalam dev`.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};

use super::ProjectError;
use crate::error::Error;

const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A child process and its descendants, which are stopped on drop. A signal to npm alone would not reach its script.
pub struct ProcessGroup {
    program: &'static str,
    leader: Child,
}

impl ProcessGroup {
    pub fn spawn(program: &'static str, command: &mut Command) -> Result<Self, Error> {
        let leader = command.stdin(Stdio::null()).process_group(0).spawn();
        let leader = leader.map_err(|source| program_error(program, source))?;
        Ok(Self { program, leader })
    }

    /// Returns the URL of a starting server, whose standard output must be piped. `print` gets the lines before that.
    pub async fn wait_until_ready(&mut self, print: fn(&str)) -> Result<String, Error> {
        let output = tokio::process::ChildStdout::from_std(
            self.leader.stdout.take().expect("the output is piped"),
        );
        let mut lines = BufReader::new(output.map_err(Error::Terminal)?).lines();
        while let Some(line) = lines.next_line().await.map_err(Error::Terminal)? {
            match line.split_once(" is ready at ") {
                Some((_, url)) => return Ok(url.to_owned()),
                None => print(&line),
            }
        }
        self.wait().await?;
        // Only a signal makes a starting server exit successfully.
        Err(Error::Interrupted)
    }

    /// Waits until the process exits, and fails unless it was successful.
    pub async fn wait(&mut self) -> Result<(), Error> {
        loop {
            match self.status()? {
                Some(status) if status.success() => return Ok(()),
                Some(_) => return self.check_running(),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    pub fn check_running(&mut self) -> Result<(), Error> {
        let program = self.program;
        match self.status()? {
            Some(status) => Err(ProjectError::Exited { program, status }.into()),
            None => Ok(()),
        }
    }

    fn status(&mut self) -> Result<Option<ExitStatus>, Error> {
        let status = self.leader.try_wait();
        status.map_err(|source| program_error(self.program, source))
    }

    fn signal(&self, signal: libc::c_int) {
        // SAFETY: the call accesses no memory, and the id is that of the group that `spawn` has created.
        unsafe { libc::killpg(self.leader.id().cast_signed(), signal) };
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(libc::SIGTERM);
        let start = Instant::now();
        while self.check_running().is_ok() {
            if start.elapsed() > STOP_TIMEOUT {
                return self.signal(libc::SIGKILL);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn program_error(program: &str, source: io::Error) -> Error {
    let program = program.to_owned();
    Error::Program { program, source }
}
