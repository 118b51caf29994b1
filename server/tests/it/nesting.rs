//! Nests each function, operator and join form to its limit, in a server with little memory. Every statement must
//! succeed or be rejected, and its work must stop at its timeout.
//!
//! The forms are those of `tests/nesting.toml`, and the templates of the comparison with PostgreSQL. The short form of the
//! test runs a sample of them, which `KALAMDB_NESTING_SEED` selects.

use std::cell::RefCell;
use std::net::SocketAddr;

use kalam_testkit::short_or_long;
use serde::Deserialize;
use serde_json::Value;

use crate::harness::{PgClient, ServerProcess, poll_pause, unused_address};
use crate::postgres_comparison::generator::{Generator, templates};
use crate::text_generator::SeededRng;

/// The place of the nested part in a step or a statement.
const INNER: &str = "{inner}";

/// The prefix of a statement that is sent to the PostgreSQL listener.
const LISTENER: &str = "listener: ";

/// The documented nesting depth of parentheses.
const NESTING_MAX: usize = 96;

/// The number of the last column of the table `wide`.
const WIDE_COLUMN_MAX: usize = 255;

/// The contents of `nesting.toml`, which describes each field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Forms {
    data_bytes: u64,
    cpu_ms_until_response_max: u64,
    cpu_ms_after_response_max: u64,
    settings: Vec<(String, String)>,
    setup: Vec<String>,
    expression_statements: Vec<String>,
    template_statements: Vec<String>,
    groups: Vec<Group>,
}

/// Forms that are nested in the same way.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    start: String,
    steps: Vec<String>,
    depth: usize,
    statements: Option<Vec<String>>,
}

#[tokio::test]
#[ignore = "slow"]
async fn i13_nested_forms_succeed_or_are_rejected_within_the_limits() {
    let path = crate::package_dir().join("tests/nesting.toml");
    let forms: Forms = toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let seed = std::env::var("KALAMDB_NESTING_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut rng, generator) = (SeededRng::seeded(seed), Generator::load());
    let setup = [generator.setup(&mut rng), forms.setup.clone(), wide_table()].concat();
    let server = LimitedServer::start(&forms, &setup).await;
    for group in &forms.groups {
        let statements = group.statements.as_ref();
        let statements = statements.unwrap_or(&forms.expression_statements);
        for step in &group.steps {
            for statement in statements {
                let period = short_or_long(6 * statements.len() as u64, 1);
                if rng.one_in(period) {
                    let form = Form {
                        start: &group.start,
                        step,
                        statement,
                    };
                    server.nest(&form, group.depth, &mut rng).await;
                }
            }
        }
    }
    for template in templates() {
        if rng.one_in(short_or_long(200, 1))
            && let Some((expr, data_type)) = generator.with_hole(&template, INNER, &mut rng)
        {
            let index = rng.below(forms.template_statements.len() as u64);
            let form = Form {
                start: &format!("CAST(text_b AS {data_type})"),
                step: &format!("({expr})::TEXT::{data_type}"),
                statement: &forms.template_statements[usize::try_from(index).unwrap()],
            };
            server.nest(&form, NESTING_MAX, &mut rng).await;
        }
    }
    let peak_mib = server.resident_peak() >> 20;
    eprintln!(
        "{:#?}\npeak resident memory: {peak_mib} MiB",
        server.summary.borrow()
    );
}

/// Returns the statements that create `wide`. Its columns are in descending order, like those of a nested expression.
fn wide_table() -> Vec<String> {
    let columns = Vec::from_iter((0..=WIDE_COLUMN_MAX).rev().map(|n| format!("c{n} INT")));
    let columns = columns.join(", ");
    vec![
        format!("CREATE SHARED TABLE wide (id INT PRIMARY KEY, {columns})"),
        "INSERT INTO wide (id, c0) VALUES (1, 1), (2, NULL)".to_owned(),
    ]
}

/// A statement with one nested part.
struct Form<'a> {
    start: &'a str,
    step: &'a str,
    statement: &'a str,
}

impl Form<'_> {
    fn sql(&self, depth: usize) -> String {
        let fill = |text: &str, inner: &str, level: usize| {
            text.replace("{level}", &level.to_string())
                .replace("{previous}", &(level - 1).to_string())
                .replace(INNER, inner)
        };
        let step = |inner: String, level| fill(self.step, &inner, level);
        let nested = (1..=depth).fold(self.start.to_owned(), step);
        fill(self.statement, &nested, depth + 1)
    }
}

/// The outcomes of a run.
#[derive(Debug, Default)]
struct Summary {
    succeeded: usize,
    timed_out: usize,
    failed_otherwise: usize,
    /// The highest CPU times in milliseconds, with their statements.
    until_response: (u64, String),
    after_response: (u64, String),
}

/// A server process with a short statement timeout and limited memory.
struct LimitedServer<'a> {
    process: ServerProcess,
    listener: SocketAddr,
    forms: &'a Forms,
    summary: RefCell<Summary>,
}

impl<'a> LimitedServer<'a> {
    async fn start(forms: &'a Forms, setup: &[String]) -> Self {
        let process = ServerProcess::start(&[]).await;
        for sql in setup {
            process.sql_ok(sql).await;
        }
        let (listener, mut settings) = (unused_address(), forms.settings.clone());
        settings.push(("KALAMDB_POSTGRES_LISTEN".to_owned(), listener.clone()));
        let server = Self {
            process: process.start_again_with_settings(settings).await,
            listener: listener.parse().unwrap(),
            forms,
            summary: RefCell::default(),
        };
        let limit = libc::rlimit {
            rlim_cur: forms.data_bytes,
            rlim_max: forms.data_bytes,
        };
        let pid = server.process.pid().cast_signed();
        // SAFETY: `limit` is valid for the call, and the process has not been reaped.
        let status = unsafe {
            libc::prlimit(
                pid,
                libc::RLIMIT_DATA,
                &raw const limit,
                std::ptr::null_mut(),
            )
        };
        assert_eq!(status, 0);
        // The startup has kept the limit too.
        assert!(server.resident_peak() <= forms.data_bytes);
        server
    }

    /// Runs a form at the greatest depth that the server accepts, and at a random lower one.
    async fn nest(&self, form: &Form<'_>, mut depth: usize, rng: &mut SeededRng) {
        while self.is_rejected(form, depth).await && depth > 1 {
            depth = depth * 7 / 8;
        }
        let lower = usize::try_from(1 + rng.below(depth.min(24) as u64)).unwrap();
        self.is_rejected(form, lower).await;
    }

    /// Runs a statement, waits until the server is idle, and returns whether a smaller statement might be accepted.
    async fn is_rejected(&self, form: &Form<'_>, depth: usize) -> bool {
        let name = format!("{depth} levels of `{}` in `{}`", form.step, form.statement);
        // The test harness shows this if the server dies.
        eprintln!("{name}");
        let (sql, limit) = (form.sql(depth), self.forms.cpu_ms_until_response_max);
        let late = format!("the response is late: {name}");
        let (response, until) = self.within(limit, &late, self.send(&sql)).await;
        let limit = self.forms.cpu_ms_after_response_max;
        let busy = format!("the work continues after the response: {name}");
        let ((), after) = self.within(limit, &busy, self.wait_until_idle()).await;
        let error = &response["error"];
        assert_ne!(error["code"], "INTERNAL_ERROR", "{name}: {response}");
        let mut summary = self.summary.borrow_mut();
        match error["code"].as_str() {
            Some("STATEMENT_TIMEOUT") => summary.timed_out += 1,
            _ if error.is_null() => summary.succeeded += 1,
            _ => summary.failed_otherwise += 1,
        }
        summary.until_response = summary.until_response.clone().max((until, name.clone()));
        summary.after_response = summary.after_response.clone().max((after, name));
        error["code"] == "INVALID_SQL" || error["message"].to_string().contains("nested")
    }

    /// Returns the output of `work` with the CPU time that the server has used meanwhile, which must not exceed
    /// `limit_ms`. Unlike the elapsed time, the CPU time does not depend on the load of the machine.
    async fn within<T>(
        &self,
        limit_ms: u64,
        failure: &str,
        work: impl Future<Output = T>,
    ) -> (T, u64) {
        let start = self.cpu_ms();
        let watch = async {
            while self.cpu_ms() - start <= limit_ms {
                poll_pause().await;
            }
        };
        tokio::select! {
            output = work => (output, self.cpu_ms() - start),
            () = watch => panic!("{failure}"),
        }
    }

    async fn send(&self, sql: &str) -> Value {
        let Some(sql) = sql.strip_prefix(LISTENER) else {
            return self.process.sql(sql).await;
        };
        let client = PgClient::log_in(self.listener, &[("user", "root")], self.process.token());
        client.await.unwrap().sql(sql).await
    }

    /// Waits until no thread is running or waiting for a CPU. That includes work which `system.queries` does not list.
    async fn wait_until_idle(&self) {
        let is_running = || {
            let threads = std::fs::read_dir(format!("/proc/{}/task", self.process.pid())).unwrap();
            let mut stats = threads
                .flatten()
                .flat_map(|thread| std::fs::read_to_string(thread.path().join("stat")));
            stats.any(|stat| stat.contains(") R "))
        };
        // One look can miss work that moves to another thread.
        while is_running() || is_running() {
            poll_pause().await;
        }
    }

    fn cpu_ms(&self) -> u64 {
        const MS_PER_TICK: u64 = 10;
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.pid())).unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        let ticks = fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>());
        ticks.map(Result::unwrap).sum::<u64>() * MS_PER_TICK
    }

    fn resident_peak(&self) -> u64 {
        let path = format!("/proc/{}/status", self.process.pid());
        let status = std::fs::read_to_string(path).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kib = line.unwrap().trim().trim_end_matches(" kB");
        kib.parse::<u64>().unwrap() << 10
    }
}
