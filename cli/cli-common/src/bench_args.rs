//! The command-line arguments of the benchmark.
//!
//! `kalam-bench` runs the benchmark, but `kalam` needs the same definitions for its help, man pages and completions.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args as ClapArgs, Subcommand, ValueEnum};

/// Default addresses of the peers.
const STACK_PORT: u16 = 3_000;
const REDIS_PORT: u16 = 6_379;
const POSTGRES_CONFIG: &str = "host=127.0.0.1 user=postgres dbname=postgres";

const EXAMPLES: &str = "\
Examples:
  kalam bench run                              run every scenario except X2 (slow)
  kalam bench run W1 R1 --seconds 5            run two scenarios
  kalam bench run --json now.json --html now.html
  kalam bench run W1 S1 --peer stack           compare with Node, PostgreSQL and ws
  kalam bench compare before.json now.json
  kalam bench list                             list the scenarios

Exit codes: 0 success, 1 a scenario failed or `compare` found a regression, 130 interrupted.";

/// Benchmark the server on this machine
#[derive(ClapArgs, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(subcommand)]
    pub action: Action,
}

#[derive(Subcommand, Debug)]
pub enum Action {
    /// Run benchmark scenarios
    Run(Box<Run>),
    /// List the scenarios and their performance targets
    List,
    /// Compare two reports
    Compare { before: PathBuf, after: PathBuf },
    /// Print the Node source code of the `stack` peer
    StackScript,
    // These arguments cannot be called `port`, which is the name of a global connection option.
    /// Run the HTTP baseline as a separate process
    #[command(hide = true)]
    FloorServer { own_port: u16 },
    /// Run the WebSocket baseline as a separate process
    #[command(hide = true)]
    FloorSockets { own_port: u16, control_port: u16 },
}

#[derive(ClapArgs, Debug)]
pub struct Run {
    /// Scenarios to run [default: all except X2]
    #[arg(value_name = "SCENARIO")]
    pub scenarios: Vec<String>,
    /// Duration of each measurement
    #[arg(long, value_name = "SECONDS", default_value = "15", value_parser = clap::value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Path of the server binary [default: next to this binary, or on the PATH]
    #[arg(
        long,
        value_name = "FILE",
        env = "KALAMDB_SERVER_BINARY",
        hide_env_values = true
    )]
    pub server: Option<PathBuf>,
    /// Directory on a disk for the servers' data [default: the temporary directory]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Number of WebSocket connections [default: depends on the scenario]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=18_000))]
    pub sockets: Option<u32>,
    /// Subscriptions per socket in S5 and M2
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub subscriptions: u32,
    /// Number of writers in S4, S5, S8 and X1
    #[arg(long, value_name = "N", default_value = "32", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub writers: u32,
    /// Number of rows in the large tables
    #[arg(long, value_name = "N", default_value = "1000000", value_parser = clap::value_parser!(u64).range(1_000..))]
    pub rows: u64,
    /// Start this many operations per second (open loop); latency is measured from each operation's scheduled start
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    pub rate: Option<f64>,
    /// Durability mode of the live query scenarios
    #[arg(long, value_name = "MODE", default_value = "relaxed")]
    pub durability: String,
    /// Also run the workload on a peer that is running on this machine: `postgres[=URL]`, `stack[=PORT]` or
    /// `redis[=PORT]`
    #[arg(long, value_name = "NAME")]
    pub peer: Vec<PeerAddress>,
    /// Also run the cluster scenarios on three nodes of this etcd binary, which the benchmark starts
    #[arg(long, value_name = "FILE")]
    pub etcd: Option<PathBuf>,
    /// Leave an activity out of X2
    #[arg(long, value_enum, value_name = "NAME")]
    pub without: Option<Activity>,
    /// Duration of X2 [default: 240 times --seconds]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub minutes: Option<u32>,
    /// Keep X2's initial data in this directory, and reuse it
    #[arg(long, value_name = "DIR")]
    pub history: Option<PathBuf>,
    /// Save the report as JSON
    #[arg(long, value_name = "FILE")]
    pub json: Option<PathBuf>,
    /// Save the report as an HTML page with charts
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
}

/// A part of X2's traffic, which a run can leave out to find its cost.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Appends,
    Reads,
    Guests,
    Erasures,
    Backup,
    Reconnects,
    Flushes,
    Rollup,
}

fn rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "expected a number".to_owned())?;
    if rate.is_finite() && rate > 0.0 {
        return Ok(rate);
    }
    Err("must be more than 0".to_owned())
}

/// The value of `--peer`: a system to compare with and its address, written as `NAME[=ADDRESS]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerAddress {
    /// A connection URL, or libpq `key=value` pairs.
    Postgres(String),
    /// The port on this machine.
    Stack(u16),
    /// The port on this machine.
    Redis(u16),
}

impl FromStr for PeerAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, address) = match text.split_once('=') {
            Some((name, address)) => (name, Some(address)),
            None => (text, None),
        };
        let port = |default| {
            address.map_or(Ok(default), |address| {
                address
                    .parse()
                    .map_err(|_| format!("`{address}` is not a valid port number"))
            })
        };
        match name {
            "postgres" => Ok(Self::Postgres(
                address.unwrap_or(POSTGRES_CONFIG).to_owned(),
            )),
            "stack" => Ok(Self::Stack(port(STACK_PORT)?)),
            "redis" => Ok(Self::Redis(port(REDIS_PORT)?)),
            _ => Err("the peers are `postgres`, `stack` and `redis`".to_owned()),
        }
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The connection string may contain a password.
            Self::Postgres(_) => formatter.write_str("postgres"),
            Self::Stack(port) => write!(formatter, "stack on port {port}"),
            Self::Redis(port) => write!(formatter, "redis on port {port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::PeerAddress;

    #[test]
    fn peer_is_parsed_with_an_optional_address() {
        assert_eq!("stack".parse(), Ok(PeerAddress::Stack(3_000)));
        assert_eq!("redis=7000".parse(), Ok(PeerAddress::Redis(7_000)));
        assert_eq!(
            "postgres=postgres://me@127.0.0.1/a?b=c".parse(),
            Ok(PeerAddress::Postgres(
                "postgres://me@127.0.0.1/a?b=c".to_owned()
            ))
        );
        for wrong in ["mysql", "redis=here", ""] {
            assert!(wrong.parse::<PeerAddress>().is_err(), "{wrong}");
        }
    }
}
