//! `kalam bench`: measures a server that it starts itself, beside what the machine can do at best.
//!
//! The floors of the same run stand beside each scenario: a bare axum endpoint that answers the same bytes, a bare process
//! that writes the same bytes to the same sockets, and `fdatasync` of a small append. All traffic stays on loopback and
//! every loop ends after its seconds.

mod accounts;
mod app_queries;
mod baseline;
mod compare_reports;
mod disk;
mod epoll;
mod html_report;
mod http_client;
mod load_generator;
mod peer;
mod peer_comparison;
mod report;
mod row_marker;
mod run_plan;
mod scenario_catalog;
mod scenarios;
mod server_process;
mod subscribers;
mod table_setup;
mod time_to_prompt;
mod websocket_client;
mod websocket_frame;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args as ClapArgs, Subcommand};
use tokio::signal::unix::{SignalKind, signal};

use self::report::{Quiet, Recorder, Report};
use self::run_plan::Plan;
use self::scenarios::{binaries, bulk_writes, live, reads, single_inserts, startup, stream_tables};
use crate::error::Error;
use crate::shell::Interrupts;

/// Whatever keeps a measurement from its end. It is shown, and nobody decides by it.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Threads that send: more would take the processors from the server.
pub const WORKERS: usize = 2;

const EXAMPLES: &str = "\
Examples:
  kalam bench run                              everything, which takes a while
  kalam bench run W1 R1 --seconds 5            two scenarios
  kalam bench run --json now.json --html now.html
  kalam bench run W1 S1 --peer stack           beside Node, PostgreSQL and ws
  kalam bench compare before.json now.json
  kalam bench list                             what there is

Exit codes: 0 done, 1 a scenario failed, or `compare` found something worse, 130 Ctrl-C.";

/// Measure how fast the server is on this machine
#[derive(ClapArgs, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Subcommand, Debug)]
pub enum Action {
    /// Measure scenarios
    Run(Run),
    /// Show the scenarios and the figures to reach
    List,
    /// Compare two reports
    Compare { before: PathBuf, after: PathBuf },
    /// Print the server of the peer `stack`, a program for Node
    StackScript,
    // Their ports have names of their own: an argument `port` would be that of the connection.
    /// The bare endpoint, as a process of its own
    #[command(hide = true)]
    FloorServer { own_port: u16 },
    /// The bare sockets, as a process of their own
    #[command(hide = true)]
    FloorSockets { own_port: u16, control_port: u16 },
}

#[derive(ClapArgs, Debug)]
pub struct Run {
    /// Which ones [default: all]
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// How long each measurement takes
    #[arg(long, value_name = "SECONDS", default_value = "15", value_parser = clap::value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// The server's binary [default: beside this program, else on the PATH]
    #[arg(
        long,
        value_name = "FILE",
        env = "KALAMDB_SERVER_BINARY",
        hide_env_values = true
    )]
    pub server: Option<PathBuf>,
    /// Where servers keep their data, on a disk [default: the temporary folder]
    #[arg(long, value_name = "FOLDER")]
    pub data_dir: Option<PathBuf>,
    /// Sockets of scenarios with sockets [default: each has its own number]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=18_000))]
    pub sockets: Option<u32>,
    /// Subscriptions a socket, in S5 and M2
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub subscriptions: u32,
    /// Writers, in S4, S5, S8 and X1
    #[arg(long, value_name = "N", default_value = "32", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub writers: u32,
    /// Rows of the large tables
    #[arg(long, value_name = "N", default_value = "1000000", value_parser = clap::value_parser!(u64).range(1_000..))]
    pub rows: u64,
    /// Open loop: so many operations begin each second, whether the server keeps up or not; latency counts from when each should have begun
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    pub rate: Option<f64>,
    /// Durability of the live scenarios
    #[arg(long, value_name = "MODE", default_value = "relaxed")]
    pub durability: String,
    /// Do the same work at a peer that is up on this machine, in turns: `postgres[=URL]`, `stack[=PORT]` or `redis[=PORT]`
    #[arg(long, value_name = "NAME")]
    pub peer: Vec<peer::Address>,
    /// Keep the report
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// The report for a browser, with plots
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "a number is wanted".to_owned())?;
    if rate.is_finite() && rate > 0.0 {
        return Ok(rate);
    }
    Err("more than 0 is wanted".to_owned())
}

/// Does what the arguments say.
///
/// # Errors
///
/// [`Error::Bench`].
pub async fn run(args: Args) -> Result<ExitCode, Error> {
    act(args.action).await.map_err(Error::Bench)
}

async fn act(action: Action) -> Result<ExitCode, Failure> {
    match action {
        Action::Run(run) => return measure(run).await,
        Action::List => print(&list())?,
        Action::Compare { before, after } => {
            let (text, worse) =
                compare_reports::compare(&Report::read(&before)?, &Report::read(&after)?);
            print(&text)?;
            return Ok(ExitCode::from(u8::from(worse > 0)));
        }
        Action::StackScript => print(&peer::script())?,
        Action::FloorServer { own_port } => baseline::serve(own_port).await?,
        Action::FloorSockets {
            own_port,
            control_port,
        } => baseline::sockets::serve(own_port, control_port)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn print(text: &str) -> Result<(), Failure> {
    let mut stdout = std::io::stdout().lock();
    let written = stdout.write_all(text.as_bytes());
    match written.and_then(|()| stdout.flush()) {
        // Whoever read it has enough. The exit code says how it went.
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        written => Ok(written?),
    }
}

fn list() -> String {
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::NOTHING);
    table.set_header(["scenario", "work", "to reach"]);
    for entry in scenario_catalog::ALL {
        table.add_row([entry.name, entry.work, entry.figure]);
    }
    format!("{table}\n")
}

async fn measure(run: Run) -> Result<ExitCode, Failure> {
    if let Some(unknown) = run
        .scenarios
        .iter()
        .find(|name| !scenario_catalog::exists(name))
    {
        return Err(
            format!("there is no scenario `{unknown}`; `kalam bench list` shows them").into(),
        );
    }
    let mut plan = Plan {
        server: server(run.server)?,
        folder: run.data_dir.unwrap_or_else(std::env::temp_dir),
        duration: Duration::from_secs(run.seconds.into()),
        wanted: run.scenarios,
        sockets: run.sockets.map(|sockets| sockets as usize),
        subscriptions: run.subscriptions as usize,
        writers: run.writers as usize,
        rows: run.rows,
        rate: run.rate,
        durability: run.durability,
        peers: Vec::with_capacity(run.peer.len()),
        recorder: Recorder::default(),
    };
    if plan.is_durable() && disk::is_in_memory(&plan.folder)? {
        let folder = plan.folder.display();
        let message =
            "is in memory, where no write is durable; --data-dir names a folder on a disk";
        return Err(format!("{folder} {message}").into());
    }
    for address in &run.peer {
        let peer = peer::Peer::open(address, plan.rows).await?;
        plan.peers.push(peer);
    }
    epoll::raise_descriptor_limit()?;
    let interrupts = Interrupts::listen()?;
    let before = Quiet::probe(&plan.folder)?;
    let scenarios = async {
        tokio::select! {
            outcome = scenarios(&plan) => outcome.map_err(Error::Bench),
            ended = told_to_end() => ended,
        }
    };
    let outcome = interrupts.end(scenarios).await;
    let after = Quiet::probe(&plan.folder)?;
    // What was measured before a failure, or before Ctrl-C, is not lost.
    let report = Report::new(before, after, plan.recorder.take())?;
    if let Some(path) = &run.json {
        write(path, &serde_json::to_vec_pretty(&report)?)?;
    }
    if let Some(path) = &run.html {
        write(path, html_report::page(&report).as_bytes())?;
    }
    print(&report.text())?;
    match outcome {
        Ok(()) => Ok(ExitCode::SUCCESS),
        Err(Error::Bench(failure)) => Err(failure),
        Err(error) => Ok(error.exit_code()),
    }
}

/// Fails once somebody ends this program, so that the servers that it has started end before it.
async fn told_to_end() -> Result<(), Error> {
    let listen = |kind| signal(kind).map_err(Error::Terminal);
    let mut terminated = listen(SignalKind::terminate())?;
    let mut hung_up = listen(SignalKind::hangup())?;
    tokio::select! {
        _ = terminated.recv() => {}
        _ = hung_up.recv() => {}
    }
    Err(Error::Interrupted)
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Failure> {
    std::fs::write(path, bytes).map_err(|error| format!("{}: {error}", path.display()).into())
}

async fn scenarios(plan: &Plan) -> Result<(), Failure> {
    startup::run(plan).await?;
    single_inserts::run(plan).await?;
    reads::run(plan).await?;
    reads::everyday(plan).await?;
    bulk_writes::run(plan).await?;
    if plan.wants("W7") {
        stream_tables::run(plan).await?;
    }
    live::run(plan).await?;
    binaries::run(plan).await
}

fn server(given: Option<PathBuf>) -> Result<PathBuf, Failure> {
    const NAME: &str = "kalamdb-server";
    if let Some(path) = given {
        return Ok(path);
    }
    let beside = std::env::current_exe()?.with_file_name(NAME);
    if beside.is_file() {
        return Ok(beside);
    }
    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders)
        .map(|folder| folder.join(NAME))
        .find(|path| path.is_file())
        .ok_or_else(|| {
            format!("{NAME} is neither beside this program nor on the PATH; --server names it")
                .into()
        })
}
