//! Tests `install.sh` against a directory that is served as the release page. The archives come from
//! `packaging/archive.sh`, and the binaries in them are stubs that print their release and platform.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use axum::http::{StatusCode, Uri};
use tempfile::TempDir;
use tokio::runtime::Runtime;

const LATEST: &str = "latest/download";
const PLATFORMS: [(&str, &str); 4] = [
    ("Linux x86_64", "linux-x86_64"),
    ("Linux aarch64", "linux-arm64"),
    ("Darwin x86_64", "macos-x86_64"),
    ("Darwin arm64", "macos-arm64"),
];

fn script(path: &str) -> Command {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap());
    Command::new(package.join("..").join(path))
}

fn write_program(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\n{text}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// A local HTTP server that stands in for the release page.
struct ReleasePage {
    directory: TempDir,
    url: String,
    _serving: Runtime,
}

impl ReleasePage {
    fn serve() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::new().unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let root = directory.path().to_owned();
        let file = move |uri: Uri| async move {
            fs::read(root.join(&uri.path()[1..])).map_err(|_| StatusCode::NOT_FOUND)
        };
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(file)).into_future());
        let page = Self {
            directory,
            url,
            _serving: runtime,
        };
        page.publish(LATEST, "echo 2.0.0");
        page
    }

    fn path(&self, path: &str) -> PathBuf {
        self.directory.path().join(path)
    }

    fn publish(&self, release: &str, program: &str) {
        let (binaries, release) = (self.path("programs"), self.path(release));
        for (_, platform) in PLATFORMS {
            for name in [
                "kalam",
                "kalam-bench",
                "kalamdb-server",
                "LICENSE",
                "THIRD-PARTY-LICENSES.gz",
            ] {
                write_program(&binaries.join(name), &format!("{program} {platform}"));
            }
            let mut archive = script("packaging/archive.sh");
            assert!(
                archive
                    .arg(&binaries)
                    .arg(platform)
                    .arg(&release)
                    .status()
                    .unwrap()
                    .success()
            );
        }
        let mut sums = Command::new("sh");
        sums.args(["-c", "sha256sum *.tar.gz >SHA256SUMS"]);
        assert!(sums.current_dir(release).status().unwrap().success());
    }

    /// Runs the script as if `uname -s -m` printed `machine`, and returns its output.
    fn install(&self, machine: &str, version: &str) -> Result<String, String> {
        let (system, architecture) = machine.split_once(' ').unwrap();
        let uname = format!("[ $1 = -s ] && echo {system} || echo {architecture}");
        write_program(&self.path("tools/uname"), &uname);
        let path = format!(
            "{}:{}",
            self.path("tools").display(),
            std::env::var("PATH").unwrap()
        );
        let output = script("install.sh")
            .env_clear()
            .env("PATH", path)
            .env("HOME", self.path("my home"))
            .env("KALAMDB_RELEASES_URL", &self.url)
            .env("KALAMDB_VERSION", version)
            .output()
            .unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }

    /// Asserts that exactly the platform's binaries are installed and that each prints the given text.
    fn check_installed(&self, printed: &str) {
        let directory = self.path("my home/.local/bin");
        let mut binaries = vec!["kalam", "kalamdb-server"];
        if printed.contains("linux") {
            binaries.push("kalam-bench");
        }
        assert_eq!(fs::read_dir(&directory).unwrap().count(), binaries.len());
        for name in binaries {
            let output = Command::new(directory.join(name)).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), printed);
        }
    }
}

#[test]
fn each_platform_installs_the_requested_version() {
    let page = ReleasePage::serve();
    for (machine, platform) in PLATFORMS {
        let printed = page.install(machine, "").unwrap();
        assert!(printed.contains("not on your PATH"), "{printed}");
        page.check_installed(&format!("2.0.0 {platform}"));
        // The next platform may have fewer binaries.
        fs::remove_dir_all(page.path("my home/.local/bin")).unwrap();
    }
    page.publish("download/v1.0.0", "echo 1.0.0");
    for version in ["1.0.0", "v1.0.0"] {
        page.install("Linux x86_64", version).unwrap();
        page.check_installed("1.0.0 linux-x86_64");
    }
}

#[test]
fn failed_install_explains_why_and_keeps_the_old_binaries() {
    let page = ReleasePage::serve();
    page.install("Linux x86_64", "").unwrap();
    let check = |machine: &str, version: &str, reason: &str| {
        let printed = page.install(machine, version).unwrap_err();
        assert!(printed.contains(reason), "{printed}");
        page.check_installed("2.0.0 linux-x86_64");
    };
    check(
        "Linux riscv64",
        "",
        "no prebuilt binaries for the architecture riscv64",
    );
    check(
        "FreeBSD amd64",
        "",
        "no prebuilt binaries for the operating system FreeBSD",
    );
    check("Linux x86_64", "9.9.9", "cannot download");

    let sums = page.path(LATEST).join("SHA256SUMS");
    let old_sums = fs::read(&sums).unwrap();
    page.publish(LATEST, "false");
    check("Linux x86_64", "", "does not run here");
    page.publish(LATEST, "echo 3.0.0");
    fs::write(&sums, old_sums).unwrap();
    check(
        "Linux x86_64",
        "",
        "the checksum of kalamdb-linux-x86_64.tar.gz is",
    );
    fs::write(&sums, "").unwrap();
    check("Linux x86_64", "", "has no checksum");
}
