//! Sets up logging to standard error. Log lines throughout the server contain names and counts, but never SQL literals,
//! tokens or passwords.

use std::fmt::{Debug, Write as _};
use std::io;
use std::panic::PanicHookInfo;
use std::sync::LazyLock;

use kalam_executor::{LogLine, RingBuffer};
use kalam_model::Timestamp;
use kalam_serving::config::{LogConfig, LogFormat, LogLevel};
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, fmt};

/// The recent log lines that `system.server_logs` shows. Like the logger, the buffer is process-wide.
pub(crate) static RECENT: LazyLock<RingBuffer<LogLine>> = LazyLock::new(RingBuffer::default);

/// Installs the logger and the panic hook. Must be called only once per process.
pub fn start(config: &LogConfig) {
    let level = match config.level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    // Dependencies are limited to warnings, because their lower levels may log the text of statements.
    // openraft warns of every failed message, which is many lines per second while a node is down.
    let noisy_level = if level >= LevelFilter::DEBUG {
        LevelFilter::INFO
    } else {
        LevelFilter::OFF
    };
    let targets = Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_target("openraft", noisy_level)
        // rustls warns of every failed handshake, with which any client could fill the log.
        .with_target("rustls", noisy_level)
        // A target matches by prefix, so this covers all crates of the workspace.
        .with_target("kalam", level);
    let layer = match config.format {
        LogFormat::Text => fmt::layer()
            .with_writer(io::stderr)
            .with_ansi(false)
            .boxed(),
        LogFormat::Json => fmt::layer()
            .with_writer(io::stderr)
            .json()
            .flatten_event(true)
            .boxed(),
    };
    let started = tracing_subscriber::registry()
        .with(layer.and_then(RecentLogLayer).with_filter(targets))
        .try_init();
    debug_assert!(started.is_ok(), "the log is started once");
    std::panic::set_hook(Box::new(log_panic));
}

/// A tracing layer that copies each line into [`RECENT`].
struct RecentLogLayer;

impl<S: Subscriber> Layer<S> for RecentLogLayer {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let (mut message, mut fields) = (String::new(), String::new());
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _ = match field.name() {
                "message" => write!(message, "{value:?}"),
                name => write!(fields, " {name}={value:?}"),
            };
        });
        let source = event.metadata();
        RECENT.push(LogLine {
            at: Timestamp::now(),
            level: source.level().as_str(),
            thread: std::thread::current().name().map(str::to_owned),
            target: source.target(),
            line: source.line(),
            message: message + &fields,
        });
    }
}

/// Logs a panic's location. Its message is logged only if it is a string literal, because a formatted message may
/// contain row data.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let message = panic
        .payload()
        .downcast_ref::<&'static str>()
        .copied()
        .unwrap_or("(message redacted)");
    let location = panic
        .location()
        .map(ToString::to_string)
        .unwrap_or_default();
    let thread = std::thread::current();
    tracing::error!(
        location,
        thread = thread.name().unwrap_or("unnamed"),
        "panic: {message}"
    );
}
