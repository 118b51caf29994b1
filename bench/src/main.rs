//! The `kalam-bench` binary. The benchmark is in the library, which is empty on systems other than Linux.

use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    kalam_bench::main()
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("error: kalam-bench runs on Linux only");
    ExitCode::FAILURE
}
