//! The queue of requested mails, and their delivery over SMTP or to a directory. No error contains an address or a token.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kalam_link_core::ErrorCode;
use kalam_model::{Timestamp, UserRecord};
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp;
use lettre::{Address, AsyncSmtpTransport, AsyncTransport as _, Message, Tokio1Executor};
use serde::Serialize;
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Mutex, mpsc};

use crate::config::{ConfigError, MailConfig};
use crate::response::RequestError;

/// The capacity of the queue. As many mails again can be in delivery.
pub(super) const QUEUED_MAX: usize = 512;

/// A request for a link, whose address has not been looked up yet.
pub(super) struct MailRequest {
    pub to: Address,
    pub purpose: MailPurpose,
}

/// The reason for a request.
pub(super) enum MailPurpose {
    SignUp,
    Recover,
    NewAddress(Arc<UserRecord>),
}

/// A mail, in the format of the files in `mail.directory`.
#[derive(Serialize)]
pub(super) struct Mail {
    pub to: String,
    pub subject: &'static str,
    pub text: String,
    pub link: String,
}

/// The reason why a mail was not delivered.
pub(super) enum DeliveryFailure {
    Temporary(String),
    Permanent(String),
}

/// The queue and the destination of mails.
pub(super) struct Mailer {
    sender: mpsc::Sender<MailRequest>,
    /// The task that delivers mail borrows the receiver, so that the task can be restarted.
    pub receiver: Mutex<mpsc::Receiver<MailRequest>>,
    smtp: Option<(AsyncSmtpTransport<Tokio1Executor>, Mailbox)>,
    /// The destination without `smtp`.
    directory: PathBuf,
}

impl Mailer {
    /// Returns `None` if mail is not configured.
    pub fn new(config: &MailConfig) -> Result<Option<Self>, ConfigError> {
        let (smtp, directory) = (config.smtp()?, config.directory.clone());
        if !directory.as_os_str().is_empty() {
            std::fs::create_dir_all(&directory).map_err(|error| ConfigError::Value {
                name: "mail.directory".to_owned(),
                reason: error.to_string(),
            })?;
        } else if smtp.is_none() {
            return Ok(None);
        }
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        Ok(Some(Self {
            sender,
            receiver: Mutex::new(receiver),
            smtp,
            directory,
        }))
    }

    pub fn enqueue(&self, request: MailRequest) -> Result<(), RequestError> {
        self.sender.try_send(request).map_err(|_| {
            RequestError::new(
                ErrorCode::RateLimitExceeded,
                "too many mails are waiting to be sent",
            )
            .with_retry_after(60)
        })
    }

    pub async fn deliver(&self, to: &Address, mail: Mail) -> Result<(), DeliveryFailure> {
        // The hash keeps the ids of different nodes apart.
        let hash = Sha256::digest(&mail.link);
        let id = format!(
            "{}-{}",
            Timestamp::now().0,
            u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
        );
        let Some((transport, from)) = &self.smtp else {
            let stored = store(&self.directory.join(id), &mail).await;
            return stored.map_err(|error| DeliveryFailure::Permanent(error.to_string()));
        };
        let message = Message::builder()
            .from(from.clone())
            .to(Mailbox::new(None, to.clone()))
            .subject(mail.subject)
            .message_id(Some(format!("<{id}@{}>", from.email.domain())))
            .header(ContentType::TEXT_PLAIN)
            .body(mail.text)
            .map_err(|error| DeliveryFailure::Permanent(error.to_string()))?;
        transport
            .send(message)
            .await
            .map(drop)
            .map_err(|error| without_reply(&error))
    }
}

/// Writes a file that appears atomically, and that only the server's user can read.
async fn store(stem: &Path, mail: &Mail) -> io::Result<()> {
    let mut options = tokio::fs::OpenOptions::new();
    #[cfg(unix)]
    options.mode(0o600);
    let temporary = stem.with_extension("tmp");
    let mut file = options
        .write(true)
        .create_new(true)
        .open(&temporary)
        .await?;
    file.write_all(&serde_json::to_vec_pretty(mail)?).await?;
    file.flush().await?;
    tokio::fs::rename(temporary, stem.with_extension("json")).await
}

/// Omits the text of the SMTP server's reply, which often quotes the recipient.
fn without_reply(error: &smtp::Error) -> DeliveryFailure {
    let reason = match error.status() {
        Some(code) => format!("the SMTP server replied with status {code}"),
        None if error.is_response() => "the SMTP server's reply is malformed".to_owned(),
        None => error.to_string(),
    };
    if error.is_permanent() || error.is_client() {
        DeliveryFailure::Permanent(reason)
    } else {
        DeliveryFailure::Temporary(reason)
    }
}
