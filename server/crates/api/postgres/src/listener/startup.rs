//! Opens a connection: negotiates TLS, reads the startup message and authenticates the client.
//!
//! The server asks for the cleartext password, because SCRAM can neither be checked against an Argon2 hash nor carry a
//! token.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use kalam_engine::live::ConnectionCharge;
use kalam_engine::users::is_api_key;
use kalam_model::ErrorCode;
use kalam_serving::auth::ConnectionAuth;
use kalam_serving::client_stream::ClientStream;
use kalam_serving::tls::Tls;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use super::Context;
use super::cancellation::CancelKey;
use super::client::Client;
use super::connection::Connection;
use super::transport::Transport;
use crate::protocol::Error;
use crate::protocol::error::sqlstate;
use crate::protocol::frontend::{Message, Phase};
use crate::protocol::messages::SslNegotiationMetaMessage as Negotiation;
use crate::protocol::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, SecretKey, Startup,
};
use crate::protocol::settings::Settings;

/// The name of the only database.
const DATABASE: &str = "kalamdb";
const PROTOCOL_3_0: i32 = 3 << 16;
/// A client may ask for GSSAPI encryption and for TLS before it sends its startup message.
const STARTUP_PACKETS_MAX: usize = 3;

/// The listener's rules for new connections.
pub(super) struct StartupOptions {
    pub tls: Option<Arc<Tls>>,
    pub requires_tls: bool,
    /// The time in which the password must arrive.
    pub timeout: Duration,
}

/// Returns `None` if the client has been rejected, or has only sent a cancel request.
pub(super) async fn accept(
    context: Arc<Context>,
    options: &StartupOptions,
    stream: TcpStream,
    address: IpAddr,
) -> Option<Box<Connection>> {
    let deadline = Instant::now() + options.timeout;
    let (mut transport, startup) = timeout_at(deadline, negotiate(&context, options, stream))
        .await
        .ok()??;
    match async { log_in(&context, &mut transport, startup?, address, deadline).await }.await {
        Ok((auth, settings, key, charge)) => {
            transport.output.send(&Authentication::Ok);
            transport
                .output
                .send(&BackendKeyData::new(key.pid, SecretKey::I32(key.secret)));
            let caller = auth.identity.caller.clone();
            let client = Client::new(&context, transport, address, auth, key);
            client.access.entry.queue().charge_to(charge);
            Some(Box::new(Connection::new(
                context, client, caller, address, settings,
            )))
        }
        Err(error) => {
            transport.close(error).await;
            None
        }
    }
}

/// Returns the startup message, or the error to send. Returns `None` if the connection closes without a response.
async fn negotiate(
    context: &Context,
    options: &StartupOptions,
    stream: TcpStream,
) -> Option<(Transport, Result<Startup, Error>)> {
    let mut transport = Transport::new(ClientStream::Plain(stream));
    for _ in 0..STARTUP_PACKETS_MAX {
        let is_plain = matches!(transport.stream, ClientStream::Plain(_));
        let startup = match transport.receive(Phase::Startup).await {
            // Bytes between the request and the handshake could come from a man in the middle (CVE-2021-23214).
            Ok(Message::SslNegotiation(request)) if is_plain && transport.input.is_empty() => {
                let tls = options
                    .tls
                    .as_deref()
                    .filter(|_| matches!(request, Negotiation::PostgresSsl(_)));
                transport
                    .output
                    .0
                    .put_u8(if tls.is_some() { b'S' } else { b'N' });
                transport.flush().await.ok()?;
                transport.stream = match (transport.stream, tls) {
                    (ClientStream::Plain(stream), Some(tls)) => {
                        ClientStream::Tls(Box::new(tls.handshake(stream).await.ok()?))
                    }
                    (stream, _) => stream,
                };
                continue;
            }
            Ok(Message::CancelRequest(request)) => {
                context
                    .cancel_keys
                    .cancel(request.pid, request.secret_key.as_i32()?);
                let _ = tokio::io::AsyncWriteExt::shutdown(&mut transport.stream).await;
                return None;
            }
            Ok(Message::Startup(_)) if is_plain && options.requires_tls => Err(Error::new(
                sqlstate::INVALID_AUTHORIZATION_SPECIFICATION,
                "this port requires TLS",
            )
            .with_hint("connect with sslmode=verify-full")),
            Ok(Message::Startup(startup)) => Ok(startup),
            Ok(_) => Err(Error::protocol(
                "unexpected data during the negotiation of encryption",
            )),
            Err(error) => Err(error),
        };
        return Some((transport, startup));
    }
    None
}

async fn log_in(
    context: &Context,
    transport: &mut Transport,
    startup: Startup,
    address: IpAddr,
    deadline: Instant,
) -> Result<(ConnectionAuth, Settings, CancelKey, ConnectionCharge), Error> {
    let (extensions, mut parameters): (BTreeMap<_, _>, _) = startup
        .parameters
        .into_iter()
        .partition(|(name, _)| name.starts_with("_pq_."));
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        transport.output.send(&NegotiateProtocolVersion::new(
            PROTOCOL_3_0,
            extensions.into_keys().collect(),
        ));
    }
    let user = parameters.remove("user").unwrap_or_default();
    // Without a database, clients send the name of the user.
    if let Some(name) = parameters
        .remove("database")
        .filter(|name| ![DATABASE, &user, ""].contains(&name.as_str()))
    {
        return Err(Error::new(
            sqlstate::INVALID_CATALOG_NAME,
            format!("database \"{name}\" does not exist"),
        )
        .with_hint(format!("the only database is \"{DATABASE}\"")));
    }
    if parameters.contains_key("replication") {
        return Err(
            Error::unsupported("replication").with_hint("consume a topic, or create a sink")
        );
    }
    let mut settings = Settings::at_startup(parameters)?;
    let password = timeout_at(deadline, ask_for_password(transport))
        .await
        .map_err(|_| Error::protocol("authentication timeout"))??;
    let auth = authenticate(context, &user, &password, address).await?;
    let account = context.engine.users().get(&auth.identity.caller.user);
    let account = (account.map_err(super::internal_error)?)
        .ok_or_else(|| Error::new(sqlstate::INVALID_PASSWORD, "the account no longer exists"))?;
    if let Some(name) = &account.default_table_type {
        settings.inherit_table_type(name);
    }
    let charge = (context.engine.ledgers().admit(&account))
        .map_err(|limit| Error::new(sqlstate::TOO_MANY_CONNECTIONS, limit.to_string()))?;
    Ok((auth, settings, context.cancel_keys.register()?, charge))
}

async fn ask_for_password(transport: &mut Transport) -> Result<String, Error> {
    transport.output.send(&Authentication::CleartextPassword);
    transport.flush().await?;
    if let Message::PasswordMessageFamily(message) = transport.receive(Phase::Password).await?
        && let Ok(message) = message.into_password()
    {
        return Ok(message.password);
    }
    Err(Error::protocol("expected a password"))
}

async fn authenticate(
    context: &Context,
    user: &str,
    password: &str,
    address: IpAddr,
) -> Result<ConnectionAuth, Error> {
    let auth = &context.auth;
    let result = if is_api_key(password)
        || auth.is_oidc_token(password)
        || jsonwebtoken::decode_header(password).is_ok()
    {
        auth.connect_with_bearer(password).await
    } else {
        auth.connect_with_password(user, password, address).await
    };
    match result {
        Ok(auth) if auth.identity.caller.user.as_str() == user => Ok(auth),
        // The credentials could not be checked, so the client should try again or use another node.
        Err(failure)
            if failure.error.code.http_status() == ErrorCode::ShuttingDown.http_status() =>
        {
            Err(Error::new(
                sqlstate::CANNOT_CONNECT_NOW,
                failure.error.message.clone(),
            ))
        }
        _ => Err(Error::new(
            sqlstate::INVALID_PASSWORD,
            format!("password authentication failed for user \"{user}\""),
        )),
    }
}
