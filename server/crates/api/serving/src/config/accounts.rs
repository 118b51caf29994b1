//! Validates the sections `accounts` and `mail`.

use std::net::Ipv4Addr;

use kalam_model::check_identifier;
use lettre::message::Mailbox;
use lettre::transport::smtp::extension::ClientId;
use lettre::{AsyncSmtpTransport, Tokio1Executor};
use reqwest::Url;

use kalam_engine::live::AccountLimits;

use super::{Config, ConfigError, MailConfig, reject_if};

impl Config {
    /// Returns the limits on the totals of a user and of a guest.
    #[must_use]
    pub const fn account_limits(&self) -> (AccountLimits, AccountLimits) {
        let user = AccountLimits {
            connections: self.limits.connections_per_user,
            live_memory_bytes: self.limits.live_memory_per_user_bytes,
            live_time_ms: self.limits.live_time_per_user_ms,
            cpu_percent: self.limits.cpu_percent_per_user,
        };
        let guest = AccountLimits {
            connections: self.accounts.guest_connections,
            live_memory_bytes: self.accounts.guest_live_memory_bytes,
            live_time_ms: self.accounts.guest_live_time_ms,
            cpu_percent: self.accounts.guest_cpu_percent,
        };
        (user, guest)
    }

    /// Returns the lifetime of a guest's session that is not refreshed.
    pub(crate) fn guest_seconds(&self) -> u64 {
        (u64::from(self.accounts.guest_days) * 86_400).max(self.jwt.access_seconds)
    }

    pub(super) fn check_accounts(&self) -> Result<(), ConfigError> {
        let accounts = &self.accounts;
        let (has_smtp, has_directory) = (
            self.mail.smtp()?.is_some(),
            !self.mail.directory.as_os_str().is_empty(),
        );
        reject_if(
            has_smtp && has_directory,
            "mail.directory",
            "must not be set together with mail.smtp_url",
        )?;
        let has_mail = has_smtp || has_directory;
        reject_if(
            accounts.sign_up && !has_mail,
            "accounts.sign_up",
            "needs mail.smtp_url or mail.directory",
        )?;
        let is_link = |url: Url| url.fragment().is_none() && !url.cannot_be_a_base();
        reject_if(
            has_mail && !Url::parse(&accounts.link_url).is_ok_and(is_link),
            "accounts.link_url",
            "mail needs a URL without a fragment, such as https://app.example.com/",
        )?;
        if !accounts.service_sign_up_prefix.is_empty() {
            let prefix = &accounts.service_sign_up_prefix;
            (self.oidc.providers.check_other_prefix(prefix)).map_err(|reason| {
                ConfigError::Value {
                    name: "accounts.service_sign_up_prefix".to_owned(),
                    reason,
                }
            })?;
        }
        for (routine, path) in [
            (&accounts.on_sign_in, "accounts.on_sign_in"),
            (&accounts.on_delete, "accounts.on_delete"),
        ] {
            let is_name = routine.split_once('.').is_some_and(|(namespace, name)| {
                check_identifier(namespace).is_ok() && check_identifier(name).is_ok()
            });
            reject_if(
                !routine.is_empty() && !is_name,
                path,
                "must be `namespace.name`, without parentheses",
            )?;
        }
        Ok(())
    }
}

impl MailConfig {
    /// Returns the SMTP client, which connects for each mail, and the sender.
    pub(crate) fn smtp(
        &self,
    ) -> Result<Option<(AsyncSmtpTransport<Tokio1Executor>, Mailbox)>, ConfigError> {
        let Some(url) = &self.smtp_url else {
            return Ok(None);
        };
        let invalid = |name: &str, reason| ConfigError::Value {
            name: name.to_owned(),
            reason,
        };
        reject_if(
            !Url::parse(url.expose()).is_ok_and(|url| is_confidential(&url)),
            "mail.smtp_url",
            "must be `smtps://host` or `smtp://host?tls=required`, because only a loopback server may lack TLS",
        )?;
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::from_url(url.expose())
            .map_err(|error| invalid("mail.smtp_url", error.to_string()))?;
        let from: Mailbox = (self.from.parse())
            .map_err(|_| invalid("mail.from", "must be an email address".to_owned()))?;
        // Servers reject a greeting without a qualified name, which a machine often lacks. A path in the URL sets the name.
        if Url::parse(url.expose()).is_ok_and(|url| url.path().len() <= 1) {
            builder = builder.hello_name(ClientId::Domain(from.email.domain().to_owned()));
        }
        Ok(Some((builder.build(), from)))
    }
}

fn is_confidential(url: &Url) -> bool {
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: Ipv4Addr| ip.is_loopback());
    match url.scheme() {
        "smtp" => url.query() == Some("tls=required") || url.host_str().is_some_and(is_loopback),
        scheme => scheme == "smtps",
    }
}
