//! The program `kalamdb-server`.

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser as _;
use kalam_server::args::Args;
use kalam_server::config::Config;
use kalam_server::shutdown::Signals;
use kalam_server::{Announcement, Error, Node, logging};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Deeply nested statements are parsed and planned on these threads. Memory that is not touched costs nothing.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    match run(&Args::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Huge pages would make the allocator's first few pages cost 2 MiB each: an idle server takes 13 MiB less without.
#[cfg(target_os = "linux")]
extern "C" fn use_small_pages() {
    // SAFETY: the call sets a flag of this process and touches no memory. If it fails, memory is used less sparingly.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0);
    }
}

// SAFETY: the section holds functions that run before `main`, in order of the number; this one needs nothing of the
// runtime. It comes first because what runs next takes memory already.
#[cfg(target_os = "linux")]
#[used]
#[unsafe(link_section = ".init_array.00001")]
static BEFORE_ALL: extern "C" fn() = use_small_pages;

/// Milliseconds after which the allocator gives free memory back to the system. With its own second, a burst of many
/// connections is spread over twice as many pages.
const FREE_MEMORY_KEPT_MS: std::ffi::c_long = 10;

/// `mi_option_purge_delay` of mimalloc.h, which the bindings do not name.
const PURGE_DELAY: libmimalloc_sys::mi_option_t = 15;

/// How often memory that is free is given back. The allocator does so itself while there is something to do; after a
/// burst it would wait for the next one.
const MEMORY_RETURNED_EVERY: Duration = Duration::from_secs(2);

/// Gives free memory back to the system; `all` does not wait until it has been free for a while.
fn return_memory(all: bool) {
    // SAFETY: the call may be made at any time, and frees nothing that is in use.
    unsafe {
        libmimalloc_sys::mi_collect(all);
    }
}

async fn keep_returning_memory() {
    // SAFETY: the call sets a number that the allocator reads whenever memory becomes free.
    unsafe {
        libmimalloc_sys::mi_option_set_default(PURGE_DELAY, FREE_MEMORY_KEPT_MS);
    }
    let mut ticks = tokio::time::interval(MEMORY_RETURNED_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        return_memory(false);
    }
}

fn run(args: &Args) -> Result<(), Error> {
    let environment =
        |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    let config = Config::load(args.config.as_deref(), environment, &args.overrides())?;
    if args.print_config {
        say(config.to_toml().trim_end());
        return Ok(());
    }
    let names = std::env::vars_os().map(|(name, _)| name.to_string_lossy().into_owned());
    let unknown = Config::unknown_variables(names);
    if args.check_config {
        for name in unknown {
            say(&format!(
                "the variable {name} of the environment is no setting"
            ));
        }
        say("the configuration is valid");
        return Ok(());
    }
    logging::start(&config.log);
    for name in unknown {
        tracing::warn!(name, "this variable of the environment is no setting");
    }
    if args.recover {
        kalam_server::recover(&config)?;
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if config.server.worker_threads > 0 {
        runtime.worker_threads(config.server.worker_threads);
    }
    let runtime = runtime
        .enable_all()
        .thread_name("kalamdb")
        .thread_stack_size(STACK_BYTES)
        .build()
        .map_err(Error::Thread)?;
    runtime.block_on(serve(config))
}

async fn serve(config: Config) -> Result<(), Error> {
    let data_dir = config.data.dir.clone();
    let mut node = Node::start(config).await?;
    // Before anybody is told that the server runs, and may stop it.
    let mut signals = Signals::catch().map_err(Error::Thread)?;
    let _announcement = Announcement::publish(node.address(), &data_dir);
    if let Some(first) = node.take_first_password() {
        say(&format!(
            "root's password, shown this once and kept in {}: {}",
            first.path.display(),
            first.password
        ));
    }
    say(&format!(
        "KalamDB {} is ready at http://{}",
        env!("CARGO_PKG_VERSION"),
        node.address()
    ));
    say(&format!(
        "The Admin UI is at {}",
        ui_address(node.address())
    ));
    // Hashing root's password took 19 MiB.
    return_memory(true);
    tokio::spawn(keep_returning_memory());
    signals.wait().await;
    tracing::info!("stopping");
    tokio::select! {
        () = node.stop() => tracing::info!("stopped"),
        // Whoever asks twice does not want to wait; what was acknowledged is durable anyway.
        () = signals.wait() => tracing::warn!("stopped without waiting"),
    }
    Ok(())
}

/// A line on standard output. Nobody needs to listen.
fn say(line: &str) {
    let mut output = std::io::stdout().lock();
    let _ = writeln!(output, "{line}").and_then(|()| output.flush());
}

/// Browsers do not open `0.0.0.0`.
fn ui_address(address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        format!("http://localhost:{}/ui", address.port())
    } else {
        format!("http://{address}/ui")
    }
}
