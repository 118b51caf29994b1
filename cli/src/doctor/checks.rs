//! Evaluates facts about a server for `kalam doctor`. These functions do no I/O, except for looking for a local
//! server's root credential file.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kalam_link::{Json, QueryResult, Role};

use super::Finding;

// The API version that this client uses.
const API_VERSION: &str = "v1";
// With this much skew, timestamps from different machines are visibly out of order.
const CLOCK_WARN: Duration = Duration::from_secs(1);
// With this much skew, tokens expire noticeably early or late.
const CLOCK_FAIL: Duration = Duration::from_secs(60);

/// A reading of the local and the server's clock, in microseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The local time at which the request was sent.
    pub sent: i64,
    pub server: i64,
    pub round_trip: Duration,
}

/// The server's settings as JSON values, keyed by name.
pub struct Settings(pub BTreeMap<String, String>);

impl Settings {
    pub fn has_mail(&self) -> bool {
        self.is_set("mail.from") || self.is_set("mail.directory")
    }

    pub fn has_continuous_backups(&self) -> bool {
        self.text("backup.continuous").as_deref() == Some("true")
    }

    pub fn backup_storage(&self) -> Option<String> {
        self.text("backup.storage").filter(|id| !id.is_empty())
    }

    fn is_set(&self, name: &str) -> bool {
        self.text(name).is_some_and(|value| !value.is_empty())
    }

    fn text(&self, name: &str) -> Option<String> {
        let value = self.0.get(name)?;
        Some(serde_json::from_str(value).unwrap_or_else(|_| value.clone()))
    }
}

pub fn versions(client: &str, server: &str, api: &str) -> Finding {
    let both = format!("client {client}, server {server}");
    if api != API_VERSION {
        let message =
            format!("{both}: the server uses API {api}, but this client uses {API_VERSION}");
        return Finding::fail(
            "version",
            message,
            "install the client version that matches the server",
        );
    }
    if release_series(client) == release_series(server) {
        return Finding::ok("version", both);
    }
    let hint = "these versions may be incompatible; install the same version of both";
    Finding::warn("version", both, hint)
}

/// Returns the part of a version that changes with a breaking release: up to the first non-zero number.
fn release_series(version: &str) -> &str {
    let mut ends = version.match_indices('.').map(|(at, _)| at);
    let (major, minor) = (ends.next(), ends.next());
    let end = if version.starts_with("0.") {
        minor
    } else {
        major
    };
    &version[..end.unwrap_or(version.len())]
}

pub fn encryption(address: &str) -> Finding {
    if address.starts_with("https://") || address.starts_with("wss://") {
        return Finding::ok("encryption", "TLS");
    }
    if is_loopback(address) {
        return Finding::ok("encryption", "none, which is fine on loopback");
    }
    let hint = "set tls.certificate_file on the server, or put a TLS proxy in front of it, and use an https:// URL";
    Finding::fail(
        "encryption",
        "passwords and data are sent over the network in plain text",
        hint,
    )
}

/// Returns whether a URL refers to this machine.
fn is_loopback(address: &str) -> bool {
    let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(inner) => inner.split(']').next().unwrap_or_default(),
        None => authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host),
    };
    host == "localhost"
        || host
            .parse()
            .is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

pub fn clock(clock: Clock) -> Finding {
    let half = i64::try_from(clock.round_trip.as_micros() / 2).unwrap_or(i64::MAX);
    let difference = clock.server.saturating_sub(clock.sent.saturating_add(half));
    let skew = Duration::from_micros(difference.unsigned_abs());
    // The server read its clock at an unknown point during the round trip.
    let minimum_skew = skew.saturating_sub(Duration::from_micros(half.unsigned_abs()));
    let word = if difference < 0 { "behind" } else { "ahead" };
    let seconds = skew.as_secs_f64();
    let message = format!("the server is {seconds:.3} s {word}");
    let hint = "synchronize both clocks with NTP";
    if minimum_skew >= CLOCK_FAIL {
        return Finding::fail("clock", message, hint);
    }
    if minimum_skew >= CLOCK_WARN {
        return Finding::warn("clock", message, hint);
    }
    Finding::ok("clock", message)
}

pub fn role(user: &str, role: Role, address: &str) -> Finding {
    let message = format!("{user} ({})", role.as_str());
    if role == Role::System && !is_loopback(address) {
        let hint =
            "use an account with fewer permissions for remote access: CREATE USER … ROLE user";
        return Finding::warn("role", message, hint);
    }
    Finding::ok("role", message)
}

pub fn settings(settings: &Settings) -> Vec<Finding> {
    let host = settings.text("server.host").unwrap_or_default();
    let has_proxy = settings.text("server.behind_proxy").as_deref() == Some("true");
    let is_open = has_proxy || !is_loopback(&format!("{host}:0"));
    let mut findings = vec![durability(settings), rate_limit(settings, is_open)];
    let origins = settings.text("security.allowed_origins");
    if origins.is_some_and(|origins| origins.contains("\"*\"")) {
        let hint = "list the allowed origins in security.allowed_origins";
        let message = "web apps from any origin can access the server";
        findings.push(Finding::warn("origins", message, hint));
    }
    findings
}

fn durability(settings: &Settings) -> Finding {
    match settings.text("durability").as_deref() {
        Some("sync") => Finding::ok(
            "durability",
            "sync: writes are on disk before they are acknowledged",
        ),
        Some(other) => {
            let message = format!("{other}: a power failure can lose the most recent writes");
            Finding::warn(
                "durability",
                message,
                "set durability = \"sync\" to prevent this",
            )
        }
        None => Finding::warn(
            "durability",
            "unknown",
            "the server does not report this setting",
        ),
    }
}

fn rate_limit(settings: &Settings, is_open: bool) -> Finding {
    let limit = settings.text("limits.statements_per_second");
    match limit.as_deref() {
        _ if !is_open => Finding::ok("rate limit", "none: the server listens only on loopback"),
        Some("0") | None => {
            let hint = "set limits.statements_per_second";
            Finding::warn(
                "rate limit",
                "none, and the server accepts network connections",
                hint,
            )
        }
        Some(limit) => Finding::ok(
            "rate limit",
            format!("{limit} statements per second per user"),
        ),
    }
}

/// Checks for the file that holds root's initial password. This is only possible for a server on this machine.
pub fn root_credential(settings: &Settings, address: &str) -> Option<Finding> {
    if !is_loopback(address) {
        return None;
    }
    let directory = settings.text("data.dir")?;
    let file = Path::new(&directory).join("root-credential");
    if !file.is_absolute() {
        let message =
            format!("not checked: the server's data directory `{directory}` is a relative path");
        let hint = "change root's password, then delete root-credential in that directory";
        return Some(Finding::warn("root", message, hint));
    }
    if !file.exists() {
        return Some(Finding::ok(
            "root",
            "no file with the initial password was found",
        ));
    }
    let message = format!("the initial password is still stored in {}", file.display());
    let hint = "run ALTER USER 'root' SET PASSWORD '…', then delete the file";
    Some(Finding::warn("root", message, hint))
}

/// Checks the message of CLUSTER STATUS, which is a summary with one further line per warning.
pub fn cluster(status: &str) -> Option<Finding> {
    let (message, hint) = (
        status.replace("\nwarning: ", "; "),
        "run CLUSTER STATUS, and follow the runbook for a lost node or group",
    );
    if status.contains(" is unhealthy") || status.contains(" has no leader") {
        Some(Finding::fail("cluster", message, hint))
    } else if status.contains(" is degraded") || status.contains('\n') {
        Some(Finding::warn("cluster", message, hint))
    } else {
        status
            .contains(" is healthy")
            .then(|| Finding::ok("cluster", message))
    }
}

/// Lists the service accounts that allow impersonation. Each row has a name.
pub fn impersonation(rows: &[Vec<Json>]) -> Option<Finding> {
    let names = Vec::from_iter(names(rows)).join(", ");
    let message = format!("other services can impersonate these service accounts: {names}");
    (!rows.is_empty()).then(|| Finding::ok("impersonation", message))
}

/// Lists the objects that one of the [upgrade checks](super::outdated_objects) has found. Each row has a name.
pub fn outdated_objects(rows: &[Vec<Json>], hint: &str) -> Option<Finding> {
    list_problems("upgrade", names(rows), hint)
}

fn names(rows: &[Vec<Json>]) -> impl Iterator<Item = String> {
    rows.iter()
        .filter_map(|row| Some(row.first()?.as_str()?.to_owned()))
}

/// Lists the closed policies from the result of SHOW POLICIES.
pub fn policies(shown: &QueryResult) -> Option<Finding> {
    let closed = shown.notices.iter().map(|notice| notice.message.clone());
    let hint = "take the step that each line names; before you repeat a condition in ALTER POLICY, check which rows it selects today";
    list_problems("policies", closed, hint)
}

/// Lists the broken objects from the result of SHOW CREATE NAMESPACE, apart from policies, which have their own checks.
pub fn definitions(shown: &QueryResult) -> Option<Finding> {
    let messages = shown.notices.iter().map(|notice| notice.message.clone());
    let broken = messages.filter(|message| !message.starts_with("policy "));
    let with_offsets = names(shown.rows.as_deref().unwrap_or_default())
        .filter(|sql| !sql.starts_with("--") && super::outdated_objects::has_offset_zone(sql))
        .map(|sql| {
            let start = sql.lines().next().unwrap_or_default();
            format!("`{start} …` has an offset as a time zone, instead of a name")
        });
    let hint = "replace each object; `kalam dump --schema` shows its definition";
    list_problems("definitions", broken.chain(with_offsets), hint)
}

/// Lists the tables that a restore has closed. Each row has the name of a table.
pub fn closed_tables(rows: &[Vec<Json>]) -> Option<Finding> {
    let closed = names(rows).map(|name| format!("`{name}` is closed to users"));
    let hint = "check the table's restored policies, then run DROP POLICY closed_by_restore ON …";
    list_problems("restore", closed, hint)
}

/// Lists the schedules, sinks and sources that do not work. Each row has a type, a name and a state.
pub fn connectors(rows: &[Vec<Json>]) -> Option<Finding> {
    let describe = |row: &Vec<Json>| match row.as_slice() {
        [Json::String(kind), Json::String(name), Json::String(state)] => {
            Some(format!("{} `{name}` is {state}", kind.replace('_', " ")))
        }
        _ => None,
    };
    let hint = "fix the `last_error` in system.connectors, then run ALTER SCHEDULE, SINK or SOURCE … RESUME";
    list_problems("connectors", rows.iter().filter_map(describe), hint)
}

/// Lists the reasons why the rows of purged users still exist.
pub fn purges(rows: &[Vec<Json>]) -> Option<Finding> {
    let describe =
        |row: &Vec<Json>| Some(format!("a purge is blocked: {}", row.first()?.as_str()?));
    let hint = "remove the cause; the server retries every minute";
    list_problems("purges", rows.iter().filter_map(describe), hint)
}

/// Lists the topics whose messages wait too long. Each row has a topic, and its consumer group if one has started.
pub fn topics(rows: &[Vec<Json>]) -> Option<Finding> {
    let describe = |row: &Vec<Json>| match row.as_slice() {
        [Json::String(topic), Json::String(group)] => Some(format!(
            "a message of `{topic}` has waited over 5 minutes for the group `{group}`"
        )),
        [Json::String(topic), _] => Some(format!(
            "`{topic}` has messages, but no consumer has started"
        )),
        _ => None,
    };
    let hint = "check that the worker is running, and read its log";
    list_problems("topics", rows.iter().filter_map(describe), hint)
}

/// Returns one finding with a line per problem, so that their hint is printed once.
fn list_problems(
    check: &'static str,
    mut problems: impl Iterator<Item = String>,
    hint: &str,
) -> Option<Finding> {
    const LISTED_MAX: usize = 10;
    let mut listed = Vec::from_iter(problems.by_ref().take(LISTED_MAX));
    let others = problems.count();
    if others > 0 {
        listed.push(format!("and {others} more"));
    }
    (!listed.is_empty()).then(|| Finding::warn(check, listed.join("\n"), hint))
}

/// Checks that the database is backed up. `last` has the status and the error of the last recent backup, if there is one.
pub fn backups(settings: &Settings, last: &[Vec<Json>]) -> Finding {
    match last.first().map(Vec::as_slice) {
        Some([status, error]) if status == "failed" => {
            let hint = format!("the error was: {}", error.as_str().unwrap_or_default());
            Finding::warn("backups", "the last backup has failed", hint)
        }
        Some(_) => Finding::ok("backups", "completed in the last 26 hours"),
        None if settings.is_set("backup.directory") || settings.is_set("backup.storage") => {
            Finding::ok("backups", "scheduled")
        }
        None => Finding::warn(
            "backups",
            "none is scheduled, and system.jobs has none from the last 26 hours",
            "set backup.directory or backup.storage",
        ),
    }
}

/// Reports the lag of continuous backups from the rows of `system.stats`. The limit is that of the alert `KalamDBBackupLag`.
pub fn backup_lag(stats: &[Vec<Json>]) -> Option<Finding> {
    let seconds: u64 = stat(stats, "backup_lag_seconds")?.parse().ok()?;
    let message = format!("{seconds} s on this node");
    Some(match stat(stats, "backup_last_error")? {
        "" if seconds <= 60 => Finding::ok("backup lag", message),
        "" => Finding::warn(
            "backup lag",
            message,
            "check the last backup in system.jobs",
        ),
        error => Finding::warn("backup lag", message, format!("the error was: {error}")),
    })
}

/// Warns if the bucket of the backups has versioning, which Object Lock implies. `findings` has the rows of STORAGE CHECK.
pub fn backup_bucket(findings: &[Vec<Json>]) -> Option<Finding> {
    let (id, status) = (findings.first()?[0].as_str()?, &findings.first()?[1]);
    let mut messages = findings.iter().filter_map(|row| row.get(3)?.as_str());
    if status != "healthy" {
        let message = format!("not checked: {}", messages.next()?);
        let hint = format!("run STORAGE CHECK {id}");
        return Some(Finding::warn("backup bucket", message, hint));
    }
    messages.find(|message| message.contains("keeps old versions"))?;
    Some(Finding::warn(
        "backup bucket",
        format!(
            "the bucket of `{id}` has versioning, so the rows of purged users remain in it after their backups expire"
        ),
        "add a lifecycle rule that expires noncurrent versions; Object Lock delays that until its retention period ends",
    ))
}

/// Reports the earlier periods that continuous backups cannot restore.
pub fn backup_gaps(stats: &[Vec<Json>]) -> Option<Finding> {
    Some(match stat(stats, "backup_gaps")? {
        "" => Finding::ok("backup gaps", "none"),
        gaps => Finding::warn(
            "backup gaps",
            format!("these periods cannot be restored: {gaps}"),
            "later times can be restored; unless the server crashed or changed its leader then, check the backup destination",
        ),
    })
}

fn stat<'a>(stats: &'a [Vec<Json>], name: &str) -> Option<&'a str> {
    stats.iter().find(|row| row[0] == name)?[1].as_str()
}

/// Reports the delivery of account mail from the rows of `system.stats`.
pub fn mail(stats: &[Vec<Json>]) -> Option<Finding> {
    let stat = |name: &str| stat(stats, name);
    let (retrying, discarded) = (stat("mails_retrying")?, stat("mails_discarded")?);
    let message = format!(
        "{} sent, {retrying} being retried and {discarded} discarded since this node started",
        stat("mails_sent")?
    );
    if (retrying, discarded) == ("0", "0") {
        return Some(Finding::ok("mail", message));
    }
    let hint = format!("the last error was: {}", stat("mail_last_error")?);
    Some(Finding::warn("mail", message, hint))
}

#[cfg(test)]
mod tests {
    use super::super::Status;
    use super::*;

    #[test]
    fn versions_are_compatible_within_a_release_series() {
        for (client, server, api, status) in [
            ("0.1.0", "0.1.9", "v1", Status::Ok),
            ("0.1.0", "0.2.0", "v1", Status::Warn),
            ("1.2.0", "1.9.3", "v1", Status::Ok),
            ("1.2.0", "2.0.0", "v1", Status::Warn),
            ("0.1.0", "0.1.0", "v2", Status::Fail),
        ] {
            assert_eq!(
                versions(client, server, api).status,
                status,
                "{client} {server} {api}"
            );
        }
    }

    #[test]
    fn plain_http_is_only_ok_on_loopback() {
        for (address, status) in [
            ("http://127.0.0.1:8080", Status::Ok),
            ("http://localhost", Status::Ok),
            ("http://[::1]:8080", Status::Ok),
            ("https://example.org", Status::Ok),
            ("http://example.org:8080", Status::Fail),
            ("http://10.0.0.1:8080/db", Status::Fail),
        ] {
            assert_eq!(encryption(address).status, status, "{address}");
        }
    }

    #[test]
    fn slow_response_is_not_clock_skew() {
        let check = |server: i64, round_trip_ms: u64| {
            let round_trip = Duration::from_millis(round_trip_ms);
            clock(Clock {
                sent: 0,
                server,
                round_trip,
            })
            .status
        };
        assert_eq!(check(5_000, 10), Status::Ok);
        assert_eq!(check(9_000_000, 10_000), Status::Ok);
        assert_eq!(check(2_000_000, 10), Status::Warn);
        assert_eq!(check(-90_000_000, 10), Status::Fail);
    }

    #[test]
    fn weak_settings_are_reported() {
        let of = |pairs: &[(&str, &str)]| {
            let pairs = pairs
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let findings = settings(&Settings(pairs.collect()));
            let weak = findings
                .into_iter()
                .filter(|finding| finding.status != Status::Ok);
            weak.map(|finding| finding.check).collect::<Vec<_>>()
        };
        let limit = ("limits.statements_per_second", "10000");
        let host = ("server.host", "\"127.0.0.1\"");
        assert_eq!(of(&[("durability", "\"sync\""), host]), [""; 0]);
        assert_eq!(
            of(&[("durability", "\"relaxed:50ms\""), host]),
            ["durability"]
        );
        let open = ("server.host", "\"0.0.0.0\"");
        assert_eq!(of(&[("durability", "\"sync\""), open, limit]), [""; 0]);
        let unlimited = ("limits.statements_per_second", "0");
        assert_eq!(
            of(&[("durability", "\"sync\""), open, unlimited]),
            ["rate limit"]
        );
        let (sync, proxy) = (("durability", "\"sync\""), ("server.behind_proxy", "true"));
        assert_eq!(of(&[sync, host, proxy, limit]), [""; 0]);
        assert_eq!(of(&[sync, host, proxy, unlimited]), ["rate limit"]);
    }

    #[test]
    fn a_long_or_failing_backup_lag_is_reported() {
        for (seconds, error, status) in [
            ("1", "", Status::Ok),
            ("61", "", Status::Warn),
            ("1", "unreachable", Status::Warn),
        ] {
            let stats = [
                ["backup_lag_seconds", seconds],
                ["backup_last_error", error],
            ];
            let stats = stats.map(|row| row.map(Json::from).to_vec());
            assert_eq!(backup_lag(&stats).unwrap().status, status);
        }
    }

    #[test]
    fn backup_gaps_are_reported() {
        for (gaps, status) in [("", Status::Ok), ("12:00 to 12:01", Status::Warn)] {
            let stats = [vec![Json::from("backup_gaps"), Json::from(gaps)]];
            assert_eq!(backup_gaps(&stats).unwrap().status, status);
        }
    }

    #[test]
    fn missing_and_failed_backups_are_reported() {
        for (storage, last, status) in [
            ("", None, Status::Warn),
            ("", Some("completed"), Status::Ok),
            ("bucket", None, Status::Ok),
            ("bucket", Some("failed"), Status::Warn),
        ] {
            let settings = Settings([("backup.storage".to_owned(), format!("{storage:?}"))].into());
            let rows = Vec::from_iter(last.map(|last| vec![Json::from(last), Json::Null]));
            assert_eq!(
                backups(&settings, &rows).status,
                status,
                "{storage} {last:?}"
            );
        }
    }
}
