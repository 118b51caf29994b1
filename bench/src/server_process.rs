//! Runs the server under test as a child process, and reads its CPU and memory usage from `/proc`.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio::net::TcpSocket;

use crate::Failure;

/// Root's password on the servers that the benchmark starts.
pub const PASSWORD: &str = "load-program-password";

/// The secret with which those servers sign tokens.
pub const JWT_SECRET: &str = "load-program-secret-of-32-bytes-and-more";

/// The scenarios repeat their queries, so the result cache is off unless the environment has this setting.
const RESULT_CACHE: &str = "KALAMDB_LIMITS_RESULT_CACHE_BYTES";

/// Resident memory of a process.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    pub resident_kib: f64,
    /// Resident memory without file-backed pages, such as the binary and memory-mapped files.
    pub anonymous_kib: f64,
    /// The highest resident memory since the process started.
    pub peak_kib: f64,
}

/// A child process that is killed on drop.
pub struct Process(Child);

impl Process {
    /// Starts the command in its own process group, so that Ctrl-C does not reach it. The benchmark stops its children
    /// itself.
    pub fn start(command: &mut Command) -> io::Result<Self> {
        command.process_group(0).spawn().map(Self)
    }

    /// Returns the user and system CPU time used so far.
    pub fn cpu(&self) -> Result<Duration, Failure> {
        cpu_of(self.0.id())
    }

    /// Returns the CPU time of the running threads whose names start with `prefix`.
    pub fn cpu_of_threads(&self, prefix: &str) -> Result<Duration, Failure> {
        let (name, mut ticks) = (format!("({prefix}"), 0);
        for thread in std::fs::read_dir(format!("/proc/{}/task", self.0.id()))? {
            // A thread can exit after it was listed.
            if let Ok(stat) = std::fs::read_to_string(thread?.path().join("stat"))
                && stat.contains(&name)
            {
                ticks += ticks_of(&fields_of(&stat)?, &STAT_TICKS)?;
            }
        }
        Ok(duration_of(ticks))
    }

    /// Returns the number of bytes that the process has had the kernel write to disks.
    pub fn written_bytes(&self) -> Result<u64, Failure> {
        let counters = std::fs::read_to_string(format!("/proc/{}/io", self.0.id()))?;
        Ok(counters
            .lines()
            .find_map(|line| line.strip_prefix("write_bytes: "))
            .ok_or("no write_bytes in /proc")?
            .parse()?)
    }

    pub fn memory(&self) -> Result<Memory, Failure> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id()))?;
        let kib = |name: &str| -> Result<f64, Failure> {
            let mut lines = status.lines();
            let value = lines
                .find_map(|line| line.strip_prefix(name))
                .ok_or_else(|| format!("no {name} in /proc"))?;
            Ok(value.trim().trim_end_matches(" kB").parse()?)
        };
        Ok(Memory {
            resident_kib: kib("VmRSS:")?,
            anonymous_kib: kib("RssAnon:")?,
            peak_kib: kib("VmHWM:")?,
        })
    }

    pub fn signal(&self, signal: libc::c_int) -> Result<(), Failure> {
        // SAFETY: the call accesses no memory. The child is reaped only when it is killed or has failed to start.
        match unsafe { libc::kill(self.0.id().try_into()?, signal) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error().into()),
        }
    }

    /// Kills the process and waits until it has exited.
    pub fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// A running server.
pub struct ServerProcess {
    pub process: Process,
    pub port: u16,
    /// Time from starting the process until the first response from `/health`.
    pub start_time: Duration,
}

impl ServerProcess {
    /// Starts the server on a free port with the given data directory.
    pub async fn start(server: &Path, directory: &Path, durability: &str) -> Result<Self, Failure> {
        Self::start_with(server, directory, durability, &[]).await
    }

    /// Starts the server with additional settings, given as environment variables.
    pub async fn start_with(
        server: &Path,
        directory: &Path,
        durability: &str,
        settings: &[(&str, &str)],
    ) -> Result<Self, Failure> {
        let (port, _reservation) = reserve_port()?;
        let started = Instant::now();
        let mut command = Command::new(server);
        command
            .args([
                "--host",
                "127.0.0.1",
                "--port",
                &port.to_string(),
                "--data-dir",
            ])
            .arg(directory)
            // The server writes its discovery file here, where the user's own `kalam` does not find it.
            .env("XDG_CONFIG_HOME", directory)
            .env("KALAMDB_ROOT_PASSWORD", PASSWORD)
            .env("KALAMDB_JWT_SECRET", JWT_SECRET)
            .env("KALAMDB_DURABILITY", durability)
            .env("KALAMDB_LOG_LEVEL", "warn")
            .env(
                RESULT_CACHE,
                std::env::var_os(RESULT_CACHE).unwrap_or("0".into()),
            )
            .envs(settings.iter().copied())
            .stdout(Stdio::null())
            .stderr(Stdio::inherit());
        let mut server = Self {
            process: Process::start(&mut command)?,
            port,
            start_time: Duration::ZERO,
        };
        server.wait_until_ready(started).await?;
        server.start_time = started.elapsed();
        Ok(server)
    }

    async fn wait_until_ready(&mut self, started: Instant) -> Result<(), Failure> {
        while started.elapsed() < Duration::from_secs(60) {
            if crate::http_client::Client::connect(self.port).await.is_ok() {
                return Ok(());
            }
            if let Some(status) = self.process.0.try_wait()? {
                return Err(format!("the server exited: {status}").into());
            }
            tokio::time::sleep(Duration::from_micros(500)).await;
        }
        Err("the server did not respond within a minute".into())
    }

    /// Returns the user and system CPU time used so far.
    pub fn cpu(&self) -> Result<Duration, Failure> {
        self.process.cpu()
    }

    /// Returns the resident memory in MiB.
    pub fn memory_mib(&self) -> Result<f64, Failure> {
        Ok(self.memory()?.resident_kib / 1_024.0)
    }

    pub fn memory(&self) -> Result<Memory, Failure> {
        self.process.memory()
    }

    /// Waits until the server is idle and has had time to release memory.
    pub async fn wait_until_idle(&self) -> Result<(), Failure> {
        const POLLS_MAX: usize = 120;
        const POLL_INTERVAL: Duration = Duration::from_millis(500);
        const IDLE_POLLS: usize = 3;
        // Two ticks of the kernel's CPU accounting clock.
        const IDLE_CPU_MAX: Duration = Duration::from_millis(20);
        let mut quiet = 0;
        let mut before = self.cpu()?;
        for _ in 0..POLLS_MAX {
            tokio::time::sleep(POLL_INTERVAL).await;
            let now = self.cpu()?;
            quiet = if now - before <= IDLE_CPU_MAX {
                quiet + 1
            } else {
                0
            };
            before = now;
            if quiet == IDLE_POLLS {
                return Ok(());
            }
        }
        Err("the server did not become idle".into())
    }
}

/// Returns the user and system CPU time that a process has used so far.
pub fn cpu_of(pid: u32) -> Result<Duration, Failure> {
    Ok(duration_of(ticks_of(&stat_of(pid)?, &STAT_TICKS)?))
}

/// Indexes of `utime` and `stime` in the result of [`stat_of`].
pub const STAT_TICKS: [usize; 2] = [11, 12];

/// Returns the fields of `/proc/PID/stat` that follow the process name. See proc(5).
pub fn stat_of(pid: u32) -> Result<Vec<String>, Failure> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))
        .map_err(|error| format!("the process {pid} is not on this machine: {error}"))?;
    fields_of(&stat)
}

fn fields_of(stat: &str) -> Result<Vec<String>, Failure> {
    let (_, fields) = stat.rsplit_once(')').ok_or("malformed stat")?;
    Ok(fields.split_whitespace().map(str::to_owned).collect())
}

/// Returns the sum of the given fields.
pub fn ticks_of(stat: &[String], fields: &[usize]) -> Result<u64, Failure> {
    let mut sum = 0;
    for field in fields {
        sum += stat.get(*field).ok_or("malformed stat")?.parse::<u64>()?;
    }
    Ok(sum)
}

/// Converts kernel clock ticks, which are 10 ms each, to a duration.
pub const fn duration_of(ticks: u64) -> Duration {
    Duration::from_millis(ticks * 10)
}

/// Returns an unused port for a child process, and a socket that reserves the port until the socket is dropped.
///
/// The kernel does not assign a bound port to another process. The child can still bind it, because both sockets set
/// `SO_REUSEADDR` and this one never listens.
pub fn reserve_port() -> Result<(u16, TcpSocket), Failure> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], 0).into())?;
    Ok((socket.local_addr()?.port(), socket))
}
