//! `kalam doctor`: diagnostics of a server, as seen from a client. They change no data and no settings.

mod checks;
mod outdated_objects;

use std::io::{self, Write as _};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use kalam_cli_common::text::with_causes;
use kalam_link::core::quote;
use kalam_link::{Client, Json, Link};
use serde::Serialize;

use self::checks::{Clock, Settings};
use crate::connection::ConnectionArgs;

const PROBES: u32 = 5;

/// Finds the consumer groups that are behind. A worker that has never connected has no group, but its attempt limit shows that it is
/// expected. The Admin UI's overview has the same condition.
const STALLED_GROUPS: &str = "SELECT topic_id, group_id FROM system.topics \
    WHERE (lag > 0 AND oldest_at < NOW() - INTERVAL '5 minutes') \
    OR (group_id IS NULL AND messages > 0 AND max_attempts::TEXT <> '{}') ORDER BY 1, 2";

/// Finds the outcome of the last backup. The period is that of the alert `KalamDBBackupTooOld`.
const LAST_BACKUP: &str = "SELECT status, error_message FROM system.jobs \
    WHERE job_type = 'backup' AND status IN ('completed', 'failed') AND finished_at > NOW() - INTERVAL '26 hours' \
    ORDER BY finished_at DESC LIMIT 1";

/// Finds the tables that a restore has closed to users.
const CLOSED_TABLES: &str = "SELECT namespace_id || '.' || table_name FROM system.policies \
    WHERE policy_name = 'closed_by_restore' ORDER BY 1";

/// Check the server, the connection and the settings for problems
#[derive(clap::Args, Clone, Debug)]
#[command(after_help = "Exit codes: 0 no check failed, 1 a check failed.")]
pub struct Args {
    /// Output format
    #[arg(long, value_enum, default_value = "text", value_name = "FORMAT")]
    pub format: Format,
}

/// The output format of `kalam doctor`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

/// The outcome of a check, ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Ok,
    Warn,
    Fail,
}

impl Status {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }
}

/// The result of one check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub check: &'static str,
    pub status: Status,
    pub message: String,
    pub hint: Option<String>,
}

impl Finding {
    pub fn ok(check: &'static str, message: impl Into<String>) -> Self {
        let (status, message) = (Status::Ok, message.into());
        Self {
            check,
            status,
            message,
            hint: None,
        }
    }

    pub fn warn(check: &'static str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        let hint = Some(hint.into());
        Self {
            status: Status::Warn,
            hint,
            ..Self::ok(check, message)
        }
    }

    pub fn fail(check: &'static str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        let hint = Some(hint.into());
        Self {
            status: Status::Fail,
            hint,
            ..Self::ok(check, message)
        }
    }
}

pub async fn run(args: Args, connection: &ConnectionArgs) -> Result<ExitCode, crate::error::Error> {
    let findings = match crate::connection::prepare(connection) {
        Ok(client) => run_checks(&client).await,
        Err(error) => {
            let hint = error.hint().unwrap_or_default();
            vec![Finding::fail("connection", error.to_string(), hint)]
        }
    };
    write(&findings, args.format).map_err(crate::error::Error::Output)?;
    let worst = findings.iter().map(|finding| finding.status).max();
    Ok(ExitCode::from(u8::from(worst == Some(Status::Fail))))
}

async fn run_checks(client: &Client) -> Vec<Finding> {
    let mut findings = Vec::new();
    let Some(version) = check_reachable(client, &mut findings).await else {
        return findings;
    };
    let address = client.address().to_owned();
    findings.push(checks::versions(
        env!("CARGO_PKG_VERSION"),
        &version.0,
        &version.1,
    ));
    findings.push(checks::encryption(&address));
    let Some(clock) = clock(client, &mut findings).await else {
        return findings;
    };
    findings.push(checks::clock(clock));
    socket(client, &address, &mut findings).await;
    findings.extend(settings(client, &address).await);
    findings
}

/// Checks that the server is reachable, and returns its version and API version if it is.
async fn check_reachable(client: &Client, findings: &mut Vec<Finding>) -> Option<(String, String)> {
    let mut fastest = Duration::MAX;
    let mut health = None;
    for _ in 0..PROBES {
        let started = Instant::now();
        match client.health().await {
            Ok(response) => health = Some(response),
            Err(error) => {
                let hint = crate::error::tls_hint(&error)
                    .unwrap_or("check that the server is running and that the URL is correct");
                findings.push(Finding::fail("reachable", with_causes(&error), hint));
                return None;
            }
        }
        fastest = fastest.min(started.elapsed());
    }
    let health = health?;
    let millis = fastest.as_secs_f64() * 1e3;
    findings.push(Finding::ok(
        "reachable",
        format!("{} responds in {millis:.1} ms", client.address()),
    ));
    if health.status != "healthy" {
        let message = format!("the server reports the status {}", health.status);
        findings.push(Finding::fail(
            "health",
            message,
            "run CLUSTER STATUS, or see the server log for the cause",
        ));
    }
    Some((health.version, health.api_version))
}

/// Reads the server's clock together with the local one. Returns `None` if no statement can be run.
async fn clock(client: &Client, findings: &mut Vec<Finding>) -> Option<Clock> {
    // Use the second attempt, because the first includes the sign-in.
    for attempt in 1..=2 {
        let started = Instant::now();
        let sent = chrono::Utc::now().timestamp_micros();
        let response = match client.query("SELECT NOW()", &[]).await {
            Ok(response) => response,
            Err(error) => {
                let hint = error
                    .hint()
                    .unwrap_or("check --user and --password, or --token");
                findings.push(Finding::fail("sign-in", with_causes(&error), hint));
                return None;
            }
        };
        let round_trip = started.elapsed();
        let cell = first_row(&response).and_then(|row| row.first()?.as_i64());
        if let (2, Some(server)) = (attempt, cell) {
            return Some(Clock {
                sent,
                server,
                round_trip,
            });
        }
    }
    let message = "the server did not return its current time";
    findings.push(Finding::fail(
        "clock",
        message,
        "this client may not support the server's version",
    ));
    None
}

fn first_row(response: &kalam_link::SqlResponse) -> Option<&Vec<Json>> {
    response.results.first()?.rows.as_ref()?.first()
}

async fn socket(client: &Client, address: &str, findings: &mut Vec<Finding>) {
    if let Err(error) = client.query_over_socket("SELECT 1", &[]).await {
        let hint = "live queries need WebSockets; check that any proxy forwards upgrade requests";
        findings.push(Finding::fail("socket", with_causes(&error), hint));
        return;
    }
    findings.push(Finding::ok("socket", "WebSocket connections work"));
    if let Link::Ready { user, role } = client.link().borrow().clone() {
        findings.push(checks::role(user.as_str(), role, address));
    }
}

/// Runs the checks that need administrator permissions.
async fn settings(client: &Client, address: &str) -> Vec<Finding> {
    let response = client
        .query("SELECT name, value FROM system.settings", &[])
        .await;
    let rows = response
        .ok()
        .and_then(|response| response.results.into_iter().next()?.rows);
    let Some(rows) = rows else {
        let message = "not checked: this role cannot read the settings";
        return vec![Finding::warn(
            "settings",
            message,
            "sign in as an administrator",
        )];
    };
    let pairs = rows.iter().filter_map(|row| match row.as_slice() {
        [Json::String(name), Json::String(value)] => Some((name.clone(), value.clone())),
        _ => None,
    });
    let settings = Settings(pairs.collect());
    let mut findings = checks::settings(&settings);
    findings.extend(checks::root_credential(&settings, address));
    let sql = "SELECT user_id FROM system.users WHERE impersonation = 'allowed' AND deleted_at IS NULL ORDER BY 1";
    findings.extend(check_rows(client, "impersonation", sql, checks::impersonation).await);
    for (sql, hint) in outdated_objects::CHECKS {
        let list = |rows: &[Vec<Json>]| checks::outdated_objects(rows, hint);
        findings.extend(check_rows(client, "upgrade", sql, list).await);
    }
    findings.extend(policies(client).await);
    findings.extend(definitions(client).await);
    findings.extend(check_rows(client, "restore", CLOSED_TABLES, checks::closed_tables).await);
    findings.extend(cluster(client).await);
    let sql = "SELECT type, connector_id, state FROM system.connectors WHERE state IN ('stopped', 'retrying') ORDER BY 2";
    findings.extend(check_rows(client, "connectors", sql, checks::connectors).await);
    let sql = "SELECT DISTINCT error_message FROM system.jobs WHERE job_type = 'user_purge' AND status = 'retrying' ORDER BY 1";
    findings.extend(check_rows(client, "purges", sql, checks::purges).await);
    findings.extend(check_rows(client, "topics", STALLED_GROUPS, checks::topics).await);
    let backups = |rows: &[Vec<Json>]| Some(checks::backups(&settings, rows));
    findings.extend(check_rows(client, "backups", LAST_BACKUP, backups).await);
    let sql = "SELECT metric_name, metric_value FROM system.stats";
    if settings.has_continuous_backups() {
        findings.extend(check_rows(client, "backup lag", sql, checks::backup_lag).await);
        findings.extend(check_rows(client, "backup gaps", sql, checks::backup_gaps).await);
    }
    if let Some(id) = settings.backup_storage() {
        let probe = format!("STORAGE CHECK {}", quote::literal(&id));
        findings.extend(check_rows(client, "backup bucket", &probe, checks::backup_bucket).await);
    }
    if settings.has_mail() {
        findings.extend(check_rows(client, "mail", sql, checks::mail).await);
    }
    findings
}

/// Evaluates the rows of a system table.
async fn check_rows(
    client: &Client,
    check: &'static str,
    sql: &str,
    evaluate: impl FnOnce(&[Vec<Json>]) -> Option<Finding>,
) -> Option<Finding> {
    match client.query(sql, &[]).await {
        Ok(response) => evaluate(response.results.first()?.rows.as_deref()?),
        Err(error) => {
            let message = format!("not checked: {}", with_causes(&error));
            Some(Finding::warn(check, message, format!("run {sql}")))
        }
    }
}

/// Lists the closed policies, which are the warnings of SHOW POLICIES.
async fn policies(client: &Client) -> Option<Finding> {
    match client.query("SHOW POLICIES", &[]).await {
        Ok(response) => checks::policies(response.results.first()?),
        Err(error) => Some(Finding::warn(
            "policies",
            format!("not checked: {}", with_causes(&error)),
            "run SHOW POLICIES",
        )),
    }
}

/// Lists the definitions that do not compile or whose results have changed, which are the warnings of a dump.
async fn definitions(client: &Client) -> Option<Finding> {
    match crate::dump::show_create(client, Vec::new()).await {
        Ok(response) => checks::definitions(response.results.first()?),
        Err(error) => Some(Finding::warn(
            "definitions",
            format!("not checked: {}", with_causes(&error)),
            "run `kalam dump --schema`",
        )),
    }
}

/// Reports the health of the server's cluster, if it has one.
async fn cluster(client: &Client) -> Option<Finding> {
    match client.query("CLUSTER STATUS", &[]).await {
        Ok(response) => checks::cluster(response.results.first()?.message.as_deref()?),
        Err(error) => Some(Finding::warn(
            "cluster",
            format!("not checked: {}", with_causes(&error)),
            "run CLUSTER STATUS",
        )),
    }
}

fn write(findings: &[Finding], format: Format) -> io::Result<()> {
    let mut out = io::stdout().lock();
    match format {
        Format::Text => {
            for Finding {
                check,
                status,
                message,
                hint,
            } in findings
            {
                for line in message.split('\n') {
                    writeln!(out, "{:4}  {check}: {line}", status.as_str())?;
                }
                if let Some(hint) = hint.as_ref().filter(|hint| !hint.is_empty()) {
                    writeln!(out, "      hint: {hint}")?;
                }
            }
        }
        Format::Json => {
            let worst = findings.iter().map(|finding| finding.status).max();
            let whole =
                serde_json::json!({"status": worst.unwrap_or(Status::Ok), "checks": findings});
            writeln!(out, "{whole:#}")?;
        }
    }
    out.flush()
}
