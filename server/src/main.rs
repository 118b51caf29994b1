//! The `kalamdb-server` binary.

use std::io::{IsTerminal as _, Write as _};
use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use kalam_server::args::Args;
use kalam_server::config::{Config, Scheme};
use kalam_server::{DiscoveryFile, Error, IfDamaged, Node, backup_commands, logging};
use kalam_serving::shutdown::Signals;
use mimalloc::sys;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The stack size of the runtime's threads, which parse and plan deeply nested statements. Untouched stack pages use no
/// memory.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    let args = Args::parse();
    if args.command.is_some() && (args.recover || args.recover_single) {
        let message = "--recover and --recover-single cannot be combined with a command";
        Args::command()
            .error(ErrorKind::ArgumentConflict, message)
            .exit();
    }
    match run(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Disables transparent huge pages. With them, each of the allocator's first few pages costs 2 MiB, which adds 13 MiB
/// to an idle server.
#[cfg(target_os = "linux")]
extern "C" fn use_small_pages() {
    // SAFETY: the call only sets a process flag and accesses no memory. If it fails, the process merely uses more
    // memory.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0);
    }
}

// SAFETY: functions in this section run before `main`, ordered by the numeric suffix, and this one does not need the
// Rust runtime. It must run first, because later initializers already allocate.
#[cfg(target_os = "linux")]
#[used]
#[unsafe(link_section = ".init_array.00001")]
static BEFORE_ALL: extern "C" fn() = use_small_pages;

/// The delay after which the allocator returns free memory to the OS. With the default of one second, a burst of
/// connections is spread over twice as many pages.
const FREE_MEMORY_KEPT_MS: std::ffi::c_long = 10;

/// Free blocks of this size are returned without the delay. Otherwise, concurrent large results leave so many behind that
/// the server exceeds a memory limit of 256 MB.
const RETURNED_IMMEDIATELY_KIB: std::ffi::c_long = 1_024;

/// How often free memory is returned to the OS. The allocator only does this while it is active, so after a burst it
/// would keep the memory until the next one.
const MEMORY_RETURNED_EVERY: Duration = Duration::from_secs(2);

/// The delay after which an idle blocking thread exits. Tokio wakes these threads in turn, so with its default of ten seconds,
/// light load keeps all threads of a burst alive. Each thread has its own allocator pages, so many threads fragment the heap.
const BLOCKING_THREAD_KEEP_ALIVE: Duration = Duration::from_millis(500);

/// Returns free memory to the OS. With `all`, this includes memory that was freed only recently.
fn return_memory(all: bool) {
    // SAFETY: the function may be called at any time and never frees memory that is in use.
    unsafe {
        sys::mi_collect(all);
    }
}

async fn keep_returning_memory() {
    // SAFETY: the calls only set options that the allocator reads when memory is freed.
    unsafe {
        sys::mi_option_set_default(sys::mi_option_purge_delay, FREE_MEMORY_KEPT_MS);
        sys::mi_option_set_default(sys::mi_option_arena_purge_mult, 1);
        // By default, the allocator returns only whole huge pages of 2 MiB, even though this process has disabled them.
        sys::mi_option_set_default(sys::mi_option_allow_thp, 0);
        sys::mi_option_set_default(
            sys::mi_option_arena_purge_immediate_size,
            RETURNED_IMMEDIATELY_KIB,
        );
    }
    let mut ticks = tokio::time::interval(MEMORY_RETURNED_EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        return_memory(false);
    }
}

fn run(args: &Args) -> Result<(), Error> {
    // SAFETY: the call accesses no memory. It makes every new file private, whichever library creates it.
    unsafe { libc::umask(0o077) };
    let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    Config::check_variables(std::env::vars_os().map(|(name, value)| (text(name), text(value))))?;
    let environment = |name: &str| std::env::var_os(name).map(text);
    let config = Config::load(args.config.as_deref(), environment, &args.overrides())?;
    if args.print_config {
        print_line(config.to_toml().trim_end());
        return Ok(());
    }
    if args.check_config {
        kalam_serving::tls::check_certificate(&config)?;
        print_line("the configuration is valid");
        return Ok(());
    }
    logging::start(&config.log);
    if let Some(command) = &args.command {
        return backup_commands::run(command, &config, print_line);
    }
    kalam_server::make_rows_private(&config.data.dir);
    // The server does not start afterwards. If it did, a flag left in a service file would remove the node from its new
    // cluster at the next restart.
    if args.recover_single {
        let if_damaged = if args.recover {
            IfDamaged::Repair
        } else {
            IfDamaged::Fail
        };
        kalam_server::recover_single(&config, if_damaged)?;
        print_line(
            "the data directory is now a single node's: start the server without the cluster settings, or list only this node in cluster.peers",
        );
        return Ok(());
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
        .thread_keep_alive(BLOCKING_THREAD_KEEP_ALIVE)
        .build()
        .map_err(Error::Thread)?;
    runtime.block_on(serve(config))
}

async fn serve(config: Config) -> Result<(), Error> {
    let scheme = config.scheme();
    // A cluster member can wait for other nodes indefinitely, so its start must be interruptible.
    let mut signals = Signals::catch().map_err(Error::Thread)?;
    let mut node = tokio::select! {
        node = Node::start(config.clone()) => node?,
        () = signals.wait() => return Ok(()),
    };
    let _announcement = DiscoveryFile::publish(node.address(), &config);
    if let Some(first) = node.take_first_password() {
        let (path, password) = (first.path.display(), &first.password);
        // Redirected output is usually a log. So is the terminal of a container's main process.
        print_line(
            &if std::io::stdout().is_terminal() && std::process::id() != 1 {
                format!("root's password, shown only once and stored in {path}: {password}")
            } else {
                format!("root's password is stored in {path}")
            },
        );
    }
    print_line(&format!(
        "KalamDB {} is ready at {scheme}://{}",
        env!("CARGO_PKG_VERSION"),
        node.address()
    ));
    print_line(&format!(
        "The Admin UI is at {}",
        ui_url(scheme, node.address())
    ));
    // Release the 19 MiB that hashing root's password used.
    return_memory(true);
    tokio::spawn(keep_returning_memory());
    let outcome = tokio::select! {
        () = signals.wait() => Ok(()),
        error = node.failure() => Err(error),
    };
    tracing::info!("stopping");
    tokio::select! {
        () = node.stop() => tracing::info!("stopped"),
        // A second signal skips the graceful shutdown. Acknowledged writes are already durable.
        () = signals.wait() => tracing::warn!("stopped without waiting"),
    }
    outcome
}

/// Prints a line to standard output, ignoring errors such as a closed pipe.
fn print_line(line: &str) {
    let mut output = std::io::stdout().lock();
    let _ = writeln!(output, "{line}").and_then(|()| output.flush());
}

/// Returns the URL of the Admin UI. A wildcard address becomes `localhost`, because browsers do not open `0.0.0.0`.
fn ui_url(scheme: Scheme, address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        format!("{scheme}://localhost:{}/ui", address.port())
    } else {
        format!("{scheme}://{address}/ui")
    }
}
