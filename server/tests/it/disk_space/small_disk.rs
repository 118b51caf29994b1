//! [`SmallDisk`], a real file system that a test can fill.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

/// A tmpfs in a mount namespace of its own, which needs no root. Other processes reach it through `/proc`. It disappears
/// with the process that holds the namespace, even if the test is killed.
pub struct SmallDisk {
    holder: Child,
    mount_point: TempDir,
}

impl SmallDisk {
    pub fn mount(mib: u64) -> Self {
        let disk = Self::try_mount(mib, "-Urm").or_else(|| Self::try_mount(mib, "-m"));
        disk.expect("`unshare` can create a mount namespace")
    }

    fn try_mount(mib: u64, namespaces: &str) -> Option<Self> {
        let mount_point = tempfile::tempdir().unwrap();
        let script =
            format!(r#"mount -t tmpfs -o size={mib}m,mode=700 tmpfs "$0" && echo mounted && cat"#);
        let holder = Command::new("unshare")
            .args([namespaces, "sh", "-c", &script])
            .arg(mount_point.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .ok()?;
        let mut disk = Self {
            holder,
            mount_point,
        };
        let line = BufReader::new(disk.holder.stdout.take()?).lines().next()?;
        (line.ok()? == "mounted" && disk.path().is_dir()).then_some(disk)
    }

    /// Replaces a data directory with a link to this disk.
    pub fn link(&self, data: &Path) {
        if data.exists() {
            std::fs::remove_dir_all(data).unwrap();
        }
        std::os::unix::fs::symlink(self.path(), data).unwrap();
    }

    /// Takes all free space, as another process might.
    pub fn fill(&self) {
        let (mut file, block) = (self.open_filler(), vec![1; 1 << 16]);
        let error = std::iter::repeat_with(|| file.write_all(&block)).find_map(Result::err);
        assert_eq!(error.unwrap().kind(), ErrorKind::StorageFull);
    }

    /// Takes the free space above `free_bytes`.
    pub fn leave_free(&self, free_bytes: u64) {
        let mut stat = Command::new("stat");
        let output = stat.args(["-f", "-c", "%a %S"]).arg(self.path()).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        let blocks_and_size = output.split_whitespace();
        let available: u64 = blocks_and_size
            .map(|number| number.parse::<u64>().unwrap())
            .product();
        let filler = vec![1; available.saturating_sub(free_bytes) as usize];
        self.open_filler().write_all(&filler).unwrap();
    }

    /// Gives back the space that [`fill`](Self::fill) and [`leave_free`](Self::leave_free) have taken.
    pub fn release(&self) {
        self.open_filler().set_len(0).unwrap();
    }

    fn open_filler(&self) -> File {
        let (mut options, path) = (File::options(), self.path().join("filler"));
        options.create(true).append(true).open(path).unwrap()
    }

    fn path(&self) -> PathBuf {
        let (pid, path) = (self.holder.id(), self.mount_point.path().display());
        PathBuf::from(format!("/proc/{pid}/root{path}"))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // This closes the standard input first, which ends `cat`.
        let _ = self.holder.wait();
    }
}
