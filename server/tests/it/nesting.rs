//! Nests each function, operator and join form to its limit, in a server with little memory. Every statement must
//! succeed or be rejected, and its work must stop at its timeout.
//!
//! The forms are those of `tests/nesting.toml`, and the templates of the comparison with PostgreSQL. The short form of the
//! test runs a sample of them, which `KALAMDB_NESTING_SEED` selects.

use std::net::SocketAddr;

use kalam_testkit::short_or_long;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::harness::{PgClient, ServerProcess, poll_pause, unused_address};
use crate::postgres_comparison::generator::{Generator, templates};
use crate::text_generator::SeededRng;

/// The place of the nested part in a step or a statement.
const INNER: &str = "{inner}";

/// The prefix of a statement that is sent to the PostgreSQL listener.
const LISTENER: &str = "listener: ";

/// The documented nesting depth of parentheses.
const NESTING_MAX: usize = 96;

/// The contents of `nesting.toml`, which describes each field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Forms {
    address_space_bytes: u64,
    cpu_seconds_max: u64,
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
async fn i13_nested_forms_succeed_or_are_rejected_within_the_limits() {
    let path = crate::package_dir().join("tests/nesting.toml");
    let forms: Forms = toml::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let seed = std::env::var("KALAMDB_NESTING_SEED").map_or(1, |seed| seed.parse().unwrap());
    let (mut rng, generator) = (SeededRng::seeded(seed), Generator::load());
    let setup = [generator.setup(&mut rng), forms.setup.clone()].concat();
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

/// A server process with a short statement timeout and a limited address space.
struct LimitedServer {
    process: ServerProcess,
    listener: SocketAddr,
    cpu_seconds_max: u64,
}

impl LimitedServer {
    async fn start(forms: &Forms, setup: &[String]) -> Self {
        let process = ServerProcess::start(&[]).await;
        for sql in setup {
            process.sql_ok(sql).await;
        }
        let (listener, mut settings) = (unused_address(), forms.settings.clone());
        settings.push(("KALAMDB_POSTGRES_LISTEN".to_owned(), listener.clone()));
        let process = process.start_again_with_settings(settings).await;
        let limit = libc::rlimit {
            rlim_cur: forms.address_space_bytes,
            rlim_max: forms.address_space_bytes,
        };
        let pid = process.pid().cast_signed();
        // SAFETY: `limit` is valid for the call, and the process has not been reaped.
        let status =
            unsafe { libc::prlimit(pid, libc::RLIMIT_AS, &raw const limit, std::ptr::null_mut()) };
        assert_eq!(status, 0);
        Self {
            process,
            listener: listener.parse().unwrap(),
            cpu_seconds_max: forms.cpu_seconds_max,
        }
    }

    /// Runs a form at the greatest depth that the parser accepts, and at a random lower one.
    async fn nest(&self, form: &Form<'_>, mut depth: usize, rng: &mut SeededRng) {
        while self.check(form, depth).await.contains("nested") && depth > 1 {
            depth = depth * 7 / 8;
        }
        let lower = 1 + rng.below(depth.min(24) as u64);
        self.check(form, usize::try_from(lower).unwrap()).await;
    }

    /// Runs a statement, waits until its work has stopped, and returns its error message.
    async fn check(&self, form: &Form<'_>, depth: usize) -> String {
        let name = format!("{depth} levels of `{}` in `{}`", form.step, form.statement);
        // The test harness shows this if the server dies.
        eprintln!("{name}");
        let run = async {
            let response = self.send(&form.sql(depth)).await;
            let count = "SELECT count(*)::INT FROM system.queries";
            while self.send(count).await["results"][0]["rows"] != json!([[1]]) {
                poll_pause().await;
            }
            response
        };
        // Unlike the elapsed time, the CPU time does not depend on the load of the machine.
        let limit = self.cpu_seconds() + self.cpu_seconds_max;
        let watch = async {
            while self.cpu_seconds() <= limit {
                poll_pause().await;
            }
        };
        tokio::select! {
            response = run => {
                assert_ne!(response["error"]["code"], "INTERNAL_ERROR", "{name}: {response}");
                response["error"]["message"].to_string()
            }
            () = watch => panic!("the work continues after the timeout: {name}"),
        }
    }

    async fn send(&self, sql: &str) -> Value {
        let Some(sql) = sql.strip_prefix(LISTENER) else {
            return self.process.sql(sql).await;
        };
        let client = PgClient::log_in(self.listener, &[("user", "root")], self.process.token());
        client.await.unwrap().sql(sql).await
    }

    fn cpu_seconds(&self) -> u64 {
        const TICKS_PER_SECOND: u64 = 100;
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", self.process.pid())).unwrap();
        let fields = stat.rsplit_once(") ").unwrap().1.split(' ');
        let ticks = fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>());
        ticks.map(Result::unwrap).sum::<u64>() / TICKS_PER_SECOND
    }
}
