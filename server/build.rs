//! Tells the source when it was compiled, for `/health`, and has it compiled again when the Admin UI was built.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=SOURCE_DATE_EPOCH");
    // Relocating a development build takes about 20 ms, and the tests start thousands of processes.
    let is = |name, expected| std::env::var(name).is_ok_and(|value| value == expected);
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg=-no-pie");
    }
    // `make measure` links the prebuilt RocksDB statically, and an archive does not name the libraries that it needs.
    if is("ROCKSDB_STATIC", "1") && std::env::var_os("ROCKSDB_LIB_DIR").is_some() {
        for library in ["snappy", "lz4", "zstd", ":libz.so.1"] {
            println!("cargo::rustc-link-arg=-l{library}");
        }
    }
    // A path that is missing would count as changed every time.
    if let Some(folder) = ["../ui/dist", "../ui"]
        .into_iter()
        .find(|folder| Path::new(folder).exists())
    {
        println!("cargo::rerun-if-changed={folder}");
    }
    let given = std::env::var("SOURCE_DATE_EPOCH")
        .ok()
        .and_then(|text| text.parse::<u64>().ok());
    let now = || {
        SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(0, |since| since.as_secs())
    };
    let seconds = given.unwrap_or_else(now);
    println!("cargo::rustc-env=KALAM_BUILD_TIME={seconds}");
}
