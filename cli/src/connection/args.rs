//! The connection options that every command accepts, and their precedence over environment variables.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args as ClapArgs};

/// Which server, and as whom.
#[derive(ClapArgs, Clone, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct Connection {
    /// Address of the server, such as http://127.0.0.1:8080
    #[arg(long, global = true, env = "KALAM_URL", value_name = "URL")]
    pub url: Option<String>,
    /// Name or address of the server's machine
    #[arg(long, short = 'H', global = true, value_name = "HOST")]
    pub host: Option<String>,
    /// Its port [default: 8080]
    #[arg(long, short = 'P', global = true, value_name = "PORT")]
    pub port: Option<u16>,
    /// Who signs in
    #[arg(
        long,
        short = 'u',
        global = true,
        env = "KALAM_USER",
        value_name = "NAME"
    )]
    pub user: Option<String>,
    /// The password; without it the saved one is taken, or asked for
    #[arg(
        long,
        global = true,
        env = "KALAM_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD"
    )]
    pub password: Option<String>,
    /// A token instead of user and password
    #[arg(
        long,
        global = true,
        env = "KALAM_TOKEN",
        hide_env_values = true,
        value_name = "JWT"
    )]
    pub token: Option<String>,
    /// A login that `kalam login` saved
    #[arg(
        long,
        short = 'i',
        global = true,
        env = "KALAM_INSTANCE",
        value_name = "NAME"
    )]
    pub instance: Option<String>,
}

/// Options that say the same in other ways, each with those that it excludes.
const EXCLUSIVE: [(&str, &[&str]); 3] = [
    ("url", &["host", "port", "instance"]),
    ("instance", &["host", "port"]),
    ("token", &["user", "password"]),
];

impl Connection {
    /// Drops what the environment says where options say it in another way. Only options can contradict each other.
    pub fn put_before_environment(&mut self, matches: &ArgMatches) -> Result<(), String> {
        let typed = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        for (option, others) in EXCLUSIVE {
            if let Some(other) = others.iter().find(|other| typed(option) && typed(other)) {
                return Err(format!(
                    "the argument '--{option}' cannot be used with '--{other}'"
                ));
            }
        }
        let keep = |value: &mut Option<String>, name: &str, others: &[&str]| {
            // An empty variable says nothing.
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
        Ok(())
    }
}
