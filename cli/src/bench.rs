//! `kalam bench`: runs the separate `kalam-bench` binary with the same arguments.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use kalam_cli_common::find_binary::find_binary;

use crate::error::Error;

/// Replaces this process with `kalam-bench`, and returns only if that fails.
///
/// The process id stays the same, so signals, standard streams and the exit code need no forwarding.
pub fn exec() -> Error {
    let Some(binary) = find_binary("kalam-bench") else {
        return Error::BenchNotFound;
    };
    let mut command = Command::new(&binary);
    // The benchmark must measure this `kalam`, even if `kalam-bench` is installed in another directory.
    if let Ok(shell) = std::env::current_exe() {
        command.arg("--shell").arg(shell);
    }
    let mut arguments: Vec<OsString> = std::env::args_os().skip(1).collect();
    // Only `--color` is accepted before the subcommand, so the first `bench` is the subcommand itself.
    if let Some(index) = arguments.iter().position(|argument| argument == "bench") {
        arguments.remove(index);
    }
    Error::Program {
        program: binary.display().to_string(),
        source: command.args(arguments).exec(),
    }
}
