//! The log, on standard error. What is logged anywhere names things and counts them; it never holds a literal of a
//! statement, a token or a password.

use std::fmt::{Debug, Write as _};
use std::io;
use std::panic::PanicHookInfo;
use std::sync::LazyLock;

use kalam_model::Timestamp;
use kalam_query::{LogLine, Recent};
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer, fmt};

use crate::config::{LogConfig, LogFormat, LogLevel};

/// What `system.server_logs` shows. Like the log, it belongs to the process.
pub(crate) static RECENT: LazyLock<Recent<LogLine>> = LazyLock::new(Recent::default);

/// Sends the log to standard error from now on. Once in a process.
pub fn start(config: &LogConfig) {
    let level = match config.level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    // Other crates log what passes through them, which may be statements: they are held to warnings.
    let targets = Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_targets(OURS.map(|ours| (ours, level)));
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
        .with(layer.and_then(Keep).with_filter(targets))
        .try_init();
    debug_assert!(started.is_ok(), "the log is started once");
    std::panic::set_hook(Box::new(log_panic));
}

/// Puts each line into [`RECENT`].
struct Keep;

impl<S: Subscriber> Layer<S> for Keep {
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

/// Targets of this workspace.
const OURS: [&str; 7] = [
    "kalam_link_core",
    "kalam_model",
    "kalam_sql",
    "kalam_store",
    "kalam_engine",
    "kalam_query",
    "kalam_server",
];

/// Where, and what the source says: a formatted message may hold values of rows.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let message = panic
        .payload()
        .downcast_ref::<&'static str>()
        .copied()
        .unwrap_or("a message that is not shown");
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
