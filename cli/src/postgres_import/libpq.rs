//! Completes the source's URL as libpq does: from the `PG…` environment variables, and from the password file.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio_postgres::Config;
use tokio_postgres::config::Host;

use super::ImportError;
use super::tls::{self, Connector};

const DEFAULT_PORT: u16 = 5432;
/// The driver rejects the last four parameters. Ignoring their variables could weaken the connection.
const VARIABLES: [(&str, &str); 17] = [
    ("host", "PGHOST"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("require_auth", "PGREQUIREAUTH"),
    ("service", "PGSERVICE"),
];
/// Parameters that Prisma and Supabase add to a URL, and that do not concern one connection.
const IGNORED: [&str; 5] = [
    "schema",
    "pgbouncer",
    "connection_limit",
    "pool_timeout",
    "supa",
];

pub(super) type Parameters = BTreeMap<String, String>;

pub(super) fn configure(url: &str) -> Result<(Config, Connector), ImportError> {
    let mut parameters = parse(url);
    for (name, variable) in VARIABLES {
        if let Some(value) = std::env::var(variable)
            .ok()
            .filter(|value| !value.is_empty())
        {
            parameters.entry(name.to_owned()).or_insert(value);
        }
    }
    let connector = tls::connector(&mut parameters)?;
    let passwords = take_file(&mut parameters, "passfile", ".pgpass");
    let mut url = "postgres://?".to_owned();
    for (name, value) in &parameters {
        for value in value.split(|letter| letter == ',' && name == "host") {
            url += &format!("{name}={}&", utf8_percent_encode(value, NON_ALPHANUMERIC));
        }
    }
    let mut config: Config = url.parse()?;
    if config.get_password().is_none()
        && let Some(password) = passwords.and_then(|path| find_password(path, &config))
    {
        config.password(password);
    }
    Ok((config, connector))
}

/// Removes a parameter that names a file. Its default is a path in the home directory, if that file exists.
pub(super) fn take_file(parameters: &mut Parameters, name: &str, default: &str) -> Option<PathBuf> {
    let default = || Some(std::env::home_dir()?.join(default)).filter(|path| path.exists());
    parameters.remove(name).map(PathBuf::from).or_else(default)
}

/// Returns the first host and its port, as the password file names them.
pub(super) fn address(config: &Config) -> (&str, u16) {
    let host = match config.get_hosts().first() {
        Some(Host::Tcp(name)) => name,
        _ => "localhost",
    };
    (
        host,
        config.get_ports().first().copied().unwrap_or(DEFAULT_PORT),
    )
}

/// Returns only the parameters that the URL states. The driver's parser would add the default port.
fn parse(url: &str) -> Parameters {
    let rest = split(url, "://").1;
    // A password can contain an unescaped `/`, `?` or `@`. An `@` after both `/` and `?` belongs to a parameter.
    let is_in_query = |at: &usize| rest[..*at].contains('/') && rest[..*at].contains('?');
    let at = rest.find('@').filter(|at| !is_in_query(at)).unwrap_or(0);
    let length = rest[at..].find(['/', '?']);
    let (authority, rest) = rest.split_at(length.map_or(rest.len(), |length| at + length));
    let (credentials, addresses) = authority.rsplit_once('@').unwrap_or(("", authority));
    let ((user, password), (path, query)) = (split(credentials, ":"), split(rest, "?"));
    let (hosts, ports): (Vec<_>, Vec<_>) = (addresses.split(','))
        .map(|address| {
            let parts = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
            let (host, port) = parts.unwrap_or((address, ""));
            (host.trim_matches(['[', ']']), port)
        })
        .unzip();
    let (hosts, ports) = (hosts.join(","), ports.join(","));
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    (["user", "password", "host", "port", "dbname"].into_iter())
        .zip([user, password, &hosts, &ports, split(path, "/").1])
        .chain(query.split('&').map(|pair| split(pair, "=")))
        .filter(|(name, value)| !value.is_empty() && !IGNORED.contains(name))
        .map(|(name, value)| (decode(name), decode(value)))
        .collect()
}

fn split<'a>(text: &'a str, separator: &str) -> (&'a str, &'a str) {
    text.split_once(separator).unwrap_or((text, ""))
}

/// Searches the lines `host:port:database:user:password`, unless other users can access the file.
fn find_password(path: PathBuf, config: &Config) -> Option<String> {
    if path.metadata().ok()?.permissions().mode() & 0o077 != 0 {
        return None;
    }
    let login = std::env::var("USER").unwrap_or_default();
    let ((host, port), user) = (address(config), config.get_user().unwrap_or(&login));
    let wanted = [
        host,
        &port.to_string(),
        config.get_dbname().unwrap_or(user),
        user,
    ];
    std::fs::read_to_string(path)
        .ok()?
        .lines()
        .find_map(|line| {
            let (mut fields, mut letters) = (vec![String::new()], line.chars());
            while let Some(letter) = letters.next() {
                match letter {
                    ':' => fields.push(String::new()),
                    '\\' => fields.last_mut()?.push(letters.next().unwrap_or(letter)),
                    _ => fields.last_mut()?.push(letter),
                }
            }
            let is_match =
                (fields.iter().zip(wanted)).all(|(field, value)| field == "*" || field == value);
            fields.into_iter().nth(wanted.len()).filter(|_| is_match)
        })
}
