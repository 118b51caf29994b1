//! The command-line arguments of the benchmark.
//!
//! `kalam-bench` runs the benchmark, but `kalam` needs the same definitions for its help, man pages and completions.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args as ClapArgs, Subcommand};

/// Where the peers listen if nothing else is said.
const STACK_PORT: u16 = 3_000;
const REDIS_PORT: u16 = 6_379;
const POSTGRES_CONFIG: &str = "host=127.0.0.1 user=postgres dbname=postgres";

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
    pub peer: Vec<Address>,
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

/// A peer and where it is, as `NAME[=WHERE]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    /// As a URL or as `key=value` pairs of libpq.
    Postgres(String),
    /// The port on this machine.
    Stack(u16),
    /// The port on this machine.
    Redis(u16),
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, place) = match text.split_once('=') {
            Some((name, place)) => (name, Some(place)),
            None => (text, None),
        };
        let port = |usual| {
            place.map_or(Ok(usual), |place| {
                place
                    .parse()
                    .map_err(|_| format!("`{place}` is not a port of this machine"))
            })
        };
        match name {
            "postgres" => Ok(Self::Postgres(place.unwrap_or(POSTGRES_CONFIG).to_owned())),
            "stack" => Ok(Self::Stack(port(STACK_PORT)?)),
            "redis" => Ok(Self::Redis(port(REDIS_PORT)?)),
            _ => Err("the peers are `postgres`, `stack` and `redis`".to_owned()),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // It may hold a password.
            Self::Postgres(_) => formatter.write_str("postgres"),
            Self::Stack(port) => write!(formatter, "stack on port {port}"),
            Self::Redis(port) => write!(formatter, "redis on port {port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Address;

    #[test]
    fn a_peer_is_named_and_perhaps_placed() {
        assert_eq!("stack".parse(), Ok(Address::Stack(3_000)));
        assert_eq!("redis=7000".parse(), Ok(Address::Redis(7_000)));
        assert_eq!(
            "postgres=postgres://me@127.0.0.1/a?b=c".parse(),
            Ok(Address::Postgres(
                "postgres://me@127.0.0.1/a?b=c".to_owned()
            ))
        );
        for wrong in ["mysql", "redis=here", ""] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }
}
