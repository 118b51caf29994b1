//! Runs `kalamdb-server` as a child process, isolated from the developer's environment.

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

/// Returns the path of the server, which a build of the workspace puts next to the binary `sibling`.
pub fn server_binary(sibling: &str) -> PathBuf {
    match std::env::var_os("KALAMDB_SERVER_BINARY") {
        Some(path) => path.into(),
        None => Path::new(sibling).with_file_name("kalamdb-server"),
    }
}

/// Removes the variables that affect the server or the shell from a command, and gives it its own home directory.
pub fn isolate(command: &mut Command, home: &Path) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("KALAM") {
            command.env_remove(name);
        }
    }
    command
        .env_remove("NO_COLOR")
        .env_remove("PAGER")
        .env("TZ", "UTC")
        .env("HOME", home)
        .env("XDG_CONFIG_HOME", home.join("config"))
        .env("XDG_CACHE_HOME", home.join("cache"))
        .env("XDG_STATE_HOME", home.join("state"));
}

/// The standard error of a server. Clones share the text, so a log can span restarts.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<String>>);

impl Log {
    pub fn text(&self) -> String {
        self.0.lock().unwrap().clone()
    }
}

/// A server process, which is killed when it is dropped.
pub struct Process {
    child: Child,
    log_reader: Option<JoinHandle<()>>,
    pub log: Log,
    /// The lines of standard output that [`wait_until_ready`](Self::wait_until_ready) has read.
    pub printed: Vec<String>,
}

impl Process {
    /// Starts a server whose data directory is `data` inside `home`, and returns immediately. `configure` adds the
    /// port and any other arguments and settings.
    pub fn spawn(
        binary: &Path,
        home: &Path,
        log: Log,
        configure: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Self {
        let mut command = Command::new(binary);
        isolate(&mut command, home);
        command
            .current_dir(home)
            .arg("--data-dir")
            .arg(home.join("data"));
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = configure(&mut command).spawn().unwrap();
        let (errors, text) = (child.stderr.take().unwrap(), Arc::clone(&log.0));
        let log_reader = Some(std::thread::spawn(move || {
            for line in BufReader::new(errors).lines().map_while(Result::ok) {
                text.lock().unwrap().extend([line.as_str(), "\n"]);
            }
        }));
        Self {
            child,
            log_reader,
            log,
            printed: Vec::new(),
        }
    }

    /// Returns the URL in the server's ready line, or the log if the server exits first.
    pub fn wait_until_ready(&mut self) -> Result<String, String> {
        for line in BufReader::new(self.child.stdout.as_mut().unwrap()).lines() {
            let line = line.unwrap();
            self.printed.push(line.clone());
            if let Some((_, url)) = line.split_once(" is ready at ") {
                return Ok(url.to_owned());
            }
        }
        self.wait();
        Err(self.log.text())
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    pub fn signal(&self, signal: libc::c_int) {
        assert!(self.log_reader.is_some(), "the server has exited");
        // SAFETY: the child has not been reaped, so its pid cannot have been reused.
        assert_eq!(unsafe { libc::kill(self.pid().cast_signed(), signal) }, 0);
    }

    /// Sends SIGKILL unless the process has exited, and waits for the exit.
    pub fn kill(&mut self) {
        self.child.kill().unwrap();
        self.wait();
    }

    /// Waits until the process has exited and its log is complete.
    pub fn wait(&mut self) -> ExitStatus {
        if let Some(reader) = self.log_reader.take() {
            reader.join().unwrap();
        }
        self.child.wait().unwrap()
    }

    /// Returns `None` while the process is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap().map(|_| self.wait())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
