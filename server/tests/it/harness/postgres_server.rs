//! Runs a private PostgreSQL server, which listens on a Unix socket in a temporary directory.

use std::fs::{self, File, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls};

use crate::harness::eventually;

/// The superuser, which has the name of KalamDB's administrator.
pub const ROOT: &str = "root";

/// The user id and group id of `nobody`. PostgreSQL does not run as the operating system's root.
const NOBODY: u32 = 65_534;

/// Without TLS, the port is only a part of the socket's file name.
const PORT: u16 = 5432;

const LOG: &str = "log";

/// A server that trusts every connection. It is shut down when it is dropped.
pub struct PostgresServer {
    child: Child,
    dir: TempDir,
    port: u16,
}

impl PostgresServer {
    /// Starts a server on an empty database, and returns before it accepts connections.
    pub fn spawn() -> Self {
        Self::spawn_with(PORT, |_| vec!["listen_addresses=".to_owned()])
    }

    /// Also listens on a loopback address, where it requires TLS and a password. `pem` has the certificate and its key.
    pub fn spawn_with_tls(address: SocketAddr, pem: &str) -> Self {
        Self::spawn_with(address.port(), |data| {
            let rules = "local all all trust\nhostssl all all all scram-sha-256\n";
            fs::write(data.join("pg_hba.conf"), rules).unwrap();
            let path = data.join("server.crt");
            fs::write(&path, pem).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o600)).unwrap();
            if is_root() {
                chown(&path, Some(NOBODY), Some(NOBODY)).unwrap();
            }
            let listen = format!("listen_addresses={}", address.ip());
            vec![
                listen,
                "ssl=on".to_owned(),
                "ssl_key_file=server.crt".to_owned(),
            ]
        })
    }

    /// `configure` gets the data directory, and returns settings.
    fn spawn_with(port: u16, configure: impl FnOnce(&Path) -> Vec<String>) -> Self {
        // TMPDIR may be inaccessible to `nobody`, or too long for the path of a socket.
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        if is_root() {
            chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        let initdb = command("initdb", dir.path())
            .args(["--username", ROOT, "--auth=trust", "--no-sync"])
            .args(["--locale=C", "--encoding=UTF8"])
            .output()
            .expect("PostgreSQL is installed by `make setup`");
        let errors = String::from_utf8_lossy(&initdb.stderr);
        assert!(initdb.status.success(), "initdb failed: {errors}");
        let settings = configure(&dir.path().join("data"));
        let child = command("postgres", dir.path())
            .args(settings.iter().flat_map(|setting| ["-c", setting]))
            .args(["-c", "fsync=off"])
            // Nested subqueries have high cost estimates, and compiling them takes longer than running them.
            .args(["-c", "jit=off", "-p", &port.to_string(), "-k"])
            .arg(dir.path())
            .stdout(Stdio::null())
            .stderr(File::create(dir.path().join(LOG)).unwrap())
            .spawn()
            .unwrap();
        Self { child, dir, port }
    }

    pub fn socket_path(&self) -> PathBuf {
        self.dir.path().join(format!(".s.PGSQL.{}", self.port))
    }

    /// Waits until the server accepts a connection of `user`.
    pub async fn connect(&mut self, user: &str) -> Client {
        let mut config = Config::new();
        config.host_path(self.dir.path()).port(self.port);
        config.dbname("postgres").user(user);
        let (client, connection) = eventually("PostgreSQL to accept a connection", async || {
            if let Some(status) = self.child.try_wait().unwrap() {
                let log = fs::read_to_string(self.dir.path().join(LOG)).unwrap();
                panic!("PostgreSQL exited with {status}: {log}");
            }
            config.connect(NoTls).await.ok()
        })
        .await;
        // The task ends when the client is dropped.
        tokio::spawn(connection);
        client
    }
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        if let Ok(None) = self.child.try_wait() {
            // Unlike SIGKILL, SIGQUIT also stops the server's child processes and frees its shared memory.
            // SAFETY: the child has not been reaped, so its pid cannot have been reused.
            unsafe { libc::kill(self.child.id().try_into().unwrap(), libc::SIGQUIT) };
            let _ = self.child.wait();
        }
    }
}

/// Returns a command for a PostgreSQL binary whose data directory is inside `dir`.
fn command(binary: &str, dir: &Path) -> Command {
    let mut command = Command::new(binary_path(binary));
    command
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .env("LC_ALL", "C")
        .env("PGDATA", dir.join("data"))
        .current_dir(dir)
        .stdin(Stdio::null());
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

/// Returns the binary of the newest server that Debian or Ubuntu has installed. On other systems, it returns the bare
/// name, which is looked up in the PATH.
pub fn binary_path(binary: &str) -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let newest = versions
        .flatten()
        .map(|version| version.path().join("bin").join(binary))
        .filter(|path| path.exists())
        .max();
    newest.unwrap_or_else(|| binary.into())
}

fn is_root() -> bool {
    // SAFETY: the call has no preconditions.
    unsafe { libc::geteuid() == 0 }
}
