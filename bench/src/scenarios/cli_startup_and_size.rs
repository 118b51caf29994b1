//! L1 measures the start-up time of the shell, and I3 the size of the binaries.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::Failure;
use crate::peer::Peer;
use crate::report::{Measurement, micros};
use crate::run_plan::RunPlan;
use crate::server_process::{PASSWORD, ServerProcess};
use crate::time_to_prompt;

/// Number of initial runs that are not measured.
const WARM_UP: usize = 2;

pub async fn run(plan: &RunPlan) -> Result<(), Failure> {
    if plan.includes("L1") {
        shell(plan).await?;
    }
    if plan.includes("I3") {
        let mebibytes = |path: &Path| -> Result<f64, Failure> {
            Ok(std::fs::metadata(path)?.len() as f64 / f64::from(1 << 20))
        };
        let sizes = Measurement::new("I3", "these binaries")
            .metric("server [MiB]", mebibytes(&plan.server)?)
            .metric("shell [MiB]", mebibytes(plan.shell()?)?);
        plan.record(sizes);
    }
    Ok(())
}

async fn shell(plan: &RunPlan) -> Result<(), Failure> {
    const VERSION: &[&str] = &["--version"];
    let directory = plan.data_directory()?;
    let server = ServerProcess::start(&plan.server, directory.path(), "relaxed").await?;
    let url = format!("http://127.0.0.1:{}", server.port);
    let kalam = |arguments: &[&str]| -> Result<Command, Failure> {
        let mut command = Command::new(plan.shell()?);
        command
            .args(arguments)
            .env_remove("KALAM_TOKEN")
            .env("KALAM_USER", "root")
            .env("KALAM_PASSWORD", PASSWORD);
        for variable in [
            "HOME",
            "XDG_CONFIG_HOME",
            "XDG_CACHE_HOME",
            "XDG_STATE_HOME",
        ] {
            command.env(variable, directory.path());
        }
        Ok(command)
    };
    let psql_program = psql_program();
    let has_psql = is_installed(&psql_program);
    let psql = |name, arguments: &[&str]| {
        let mut command = Command::new(&psql_program);
        command.args(arguments);
        TimedCommand::until_exit(name, command)
    };

    let ours = TimedCommand::until_exit("kalam --version", kalam(VERSION)?);
    let others = has_psql.then(|| psql("psql --version", VERSION));
    alternate(plan, ours, others).await?;

    let select = kalam(&["--url", &url, "-q", "-c", "SELECT 1"])?;
    let ours = TimedCommand::until_exit("kalam -c 'SELECT 1'", select);
    let connection_string = plan.peers.iter().find_map(Peer::connection_string);
    let others = connection_string
        .filter(|_| has_psql)
        .map(|connection_string| {
            let arguments = ["-X", "-q", "-d", connection_string, "-c", "SELECT 1"];
            psql("psql -c 'SELECT 1'", &arguments)
        });
    alternate(plan, ours, others).await?;

    let ours = TimedCommand {
        name: "kalam, until its first prompt",
        run: Box::new(|| time_to_prompt::time_to("root@", kalam(&["--url", &url])?)),
    };
    let first = plan.recorder.count();
    alternate(plan, ours, None).await?;
    plan.recorder.amend(first, |measurement| {
        let median = measurement
            .latency
            .as_ref()
            .map_or(0, |latency| latency.p50);
        measurement.add("start to prompt [ms]", median as f64 / 1e3);
    });
    Ok(())
}

/// Finds the real `psql` binary. On Debian, `psql` is a wrapper script that takes longer than the binary itself.
fn psql_program() -> PathBuf {
    let versions = std::fs::read_dir("/usr/lib/postgresql");
    let binaries = versions.into_iter().flatten().flatten();
    binaries
        .map(|version| version.path().join("bin/psql"))
        .filter(|binary| binary.is_file())
        .max()
        .unwrap_or_else(|| PathBuf::from("psql"))
}

fn is_installed(binary: &Path) -> bool {
    let mut command = Command::new(binary);
    command.arg("--version").stdout(Stdio::null());
    command.status().is_ok()
}

/// A named command that returns its own running time.
struct TimedCommand<'a> {
    name: &'a str,
    run: Box<dyn FnMut() -> Result<Duration, Failure> + 'a>,
}

impl<'a> TimedCommand<'a> {
    fn until_exit(name: &'a str, mut command: Command) -> Self {
        // Use a separate process group, so that Ctrl-C stops the benchmark and not the timed command.
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .process_group(0);
        let run = move || {
            let started = Instant::now();
            let status = command.status()?;
            if status.success() {
                Ok(started.elapsed())
            } else {
                Err(format!("{name} failed with {status}").into())
            }
        };
        Self {
            name,
            run: Box::new(run),
        }
    }
}

/// Alternates between `kalam` and the equivalent `psql` command, if there is one, until the time is up.
async fn alternate(
    plan: &RunPlan,
    ours: TimedCommand<'_>,
    others: Option<TimedCommand<'_>>,
) -> Result<(), Failure> {
    let mut all = Vec::new();
    for timed in [Some(ours), others].into_iter().flatten() {
        all.push((timed, Histogram::<u64>::new(3)?));
    }
    let started = Instant::now();
    let mut runs = 0;
    while started.elapsed() < plan.duration || runs <= WARM_UP {
        runs += 1;
        for (timed, times) in &mut all {
            let elapsed = (timed.run)()?;
            if runs > WARM_UP {
                times.record(micros(elapsed))?;
            }
        }
        // The code above never yields, and Ctrl-C is only noticed at an await point.
        tokio::task::yield_now().await;
    }
    let measured = |(timed, times): &(TimedCommand<'_>, Histogram<u64>)| {
        Measurement::new("L1", timed.name).latency(times)
    };
    let median = |times: &Histogram<u64>| times.value_at_quantile(0.5).max(1) as f64;
    if let [ours, others @ ..] = all.as_slice() {
        let mut measurement = measured(ours);
        for (timed, times) in others {
            let ratio = median(&ours.1) / median(times);
            measurement = measurement.metric(&format!("p50 / {}", timed.name), ratio);
        }
        plan.record(measurement);
        for others in others {
            plan.record(measured(others).into_reference());
        }
    }
    Ok(())
}
