//! The connection options that every command accepts, and their precedence over environment variables.

use std::path::PathBuf;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args as ClapArgs};

/// The options that select the server and the credentials.
#[derive(ClapArgs, Clone, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// Server URL; separate several with a comma
    #[arg(long, global = true, env = "KALAM_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Server host name or IP address
    #[arg(long, short = 'H', global = true, value_name = "HOST")]
    pub host: Option<String>,
    /// Server port [default: 8080]
    #[arg(long, short = 'P', global = true, value_name = "PORT")]
    pub port: Option<u16>,
    /// User name
    #[arg(
        long,
        short = 'u',
        global = true,
        env = "KALAM_USER",
        value_name = "NAME"
    )]
    pub user: Option<String>,
    /// Password [default: the saved password, or a prompt]
    #[arg(
        long,
        global = true,
        env = "KALAM_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD"
    )]
    pub password: Option<String>,
    /// Access token to use instead of a user name and password
    #[arg(
        long,
        global = true,
        env = "KALAM_TOKEN",
        hide_env_values = true,
        value_name = "JWT"
    )]
    pub token: Option<String>,
    /// Name of a login saved with `kalam login`
    #[arg(
        long,
        short = 'i',
        global = true,
        env = "KALAM_INSTANCE",
        value_name = "NAME"
    )]
    pub instance: Option<String>,
    /// PEM file of the CA to trust [env: KALAM_CA_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Whether the client waits for a response without a timeout, as a migration needs.
    #[arg(skip)]
    pub is_untimed: bool,
}

/// Each option with the options that it conflicts with.
const EXCLUSIVE: [(&str, &[&str]); 3] = [
    ("url", &["host", "port", "instance"]),
    ("instance", &["host", "port"]),
    ("token", &["user", "password"]),
];

impl ConnectionArgs {
    /// Drops environment values that a command-line option overrides. Returns an error message if two command-line
    /// options conflict.
    pub fn override_environment(&mut self, matches: &ArgMatches) -> Result<(), String> {
        let typed = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        for (option, others) in EXCLUSIVE {
            if let Some(other) = others.iter().find(|other| typed(option) && typed(other)) {
                return Err(format!(
                    "the argument '--{option}' cannot be used with '--{other}'"
                ));
            }
        }
        let keep = |value: &mut Option<String>, name: &str, others: &[&str]| {
            // An empty environment variable counts as unset.
            let is_empty = value.as_deref() == Some("");
            if !typed(name) && (is_empty || others.iter().any(|other| typed(other))) {
                *value = None;
            }
        };
        keep(&mut self.url, "url", &["host", "port", "instance"]);
        keep(&mut self.instance, "instance", &["url", "host", "port"]);
        keep(&mut self.user, "user", &["instance"]);
        keep(&mut self.password, "password", &["instance"]);
        keep(&mut self.token, "token", &["instance", "user", "password"]);
        // clap would reject an empty variable, because it is not a path.
        if self.ca_cert.is_none() && !typed("instance") {
            let variable = std::env::var_os("KALAM_CA_CERT").filter(|path| !path.is_empty());
            self.ca_cert = variable.map(PathBuf::from);
        }
        Ok(())
    }
}
