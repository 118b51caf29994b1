//! The WebSocket baseline: a process that replays recorded bytes with plain blocking calls and has no other logic. Its
//! clients cannot distinguish it from the server under test.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::Failure;
use crate::epoll::widen_backlog;
use crate::row_marker::find;
use crate::server_process::{Process, reserve_port};
use crate::websocket_client::{ID_DIGITS, REQUEST_PREFIX, RESPONSE_PREFIX};
use crate::websocket_frame;

/// The subcommand that runs this binary as the WebSocket baseline. It takes two ports.
pub const SUBCOMMAND: &str = "floor-sockets";

/// Number of threads that accept connections.
const ACCEPTORS: usize = 2;

/// A command from the benchmark to the baseline process. Each command carries a byte payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BaselineCommand {
    /// Use the payload as the response to every upgrade request.
    SetUpgradeResponse,
    /// Use the payload as the response to a socket's first message, and treat that socket as a subscriber.
    SetSubscribeResponse,
    /// Use the payload as the response to every message, with the message's id filled in. The socket does not become a
    /// subscriber.
    SetQueryResponse,
    /// Write the payload to every subscriber, using this many threads.
    WriteAll { threads: u32 },
    /// Write the payload to one subscriber.
    WriteOne { index: u32 },
    /// Close every subscriber's connection. The baseline does not detect disconnects, so it would otherwise run out of
    /// file descriptors.
    CloseSubscribers,
}

impl BaselineCommand {
    const fn encode(self) -> (u8, u32) {
        match self {
            Self::SetUpgradeResponse => (0, 0),
            Self::SetSubscribeResponse => (1, 0),
            Self::SetQueryResponse => (2, 0),
            Self::WriteAll { threads } => (3, threads),
            Self::WriteOne { index } => (4, index),
            Self::CloseSubscribers => (5, 0),
        }
    }

    const fn decode(kind: u8, argument: u32) -> Option<Self> {
        Some(match kind {
            0 => Self::SetUpgradeResponse,
            1 => Self::SetSubscribeResponse,
            2 => Self::SetQueryResponse,
            3 => Self::WriteAll { threads: argument },
            4 => Self::WriteOne { index: argument },
            5 => Self::CloseSubscribers,
            _ => return None,
        })
    }
}

/// Size of a command's header: kind, argument and payload length.
const HEAD_BYTES: usize = 9;

/// A handle to the baseline process, which is killed on drop.
pub struct SocketBaseline {
    process: Process,
    pub port: u16,
    control_port: u16,
}

impl SocketBaseline {
    /// Starts the process and configures its responses.
    pub async fn start(responses: &[(BaselineCommand, &[u8])]) -> Result<Self, Failure> {
        let (port, _reservation) = reserve_port()?;
        let (control_port, _control_reservation) = reserve_port()?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .args([SUBCOMMAND, &port.to_string(), &control_port.to_string()])
            .stdout(Stdio::null());
        let sockets = Self {
            process: Process::start(&mut command)?,
            port,
            control_port,
        };
        let mut control = sockets.control().await?;
        for (baseline_command, bytes) in responses {
            control.send(*baseline_command, bytes).await?;
        }
        Ok(sockets)
    }

    /// Opens a control connection. The process serves each one on its own thread.
    pub async fn control(&self) -> Result<Control, Failure> {
        let mut tries = 0;
        loop {
            match tokio::net::TcpStream::connect(("127.0.0.1", self.control_port)).await {
                Ok(stream) => {
                    stream.set_nodelay(true)?;
                    return Ok(Control { stream });
                }
                Err(error) if tries > 2_000 => return Err(error.into()),
                Err(_) => tries += 1,
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    pub fn cpu(&self) -> Result<Duration, Failure> {
        self.process.cpu()
    }
}

/// A connection for sending commands to the baseline process.
pub struct Control {
    stream: tokio::net::TcpStream,
}

impl Control {
    /// Sends a command and waits until it has been executed.
    pub async fn send(&mut self, command: BaselineCommand, bytes: &[u8]) -> Result<(), Failure> {
        let (kind, argument) = command.encode();
        let mut message = vec![kind];
        message.extend_from_slice(&argument.to_be_bytes());
        message.extend_from_slice(&u32::try_from(bytes.len())?.to_be_bytes());
        message.extend_from_slice(bytes);
        self.stream.write_all(&message).await?;
        self.stream.read_u8().await?;
        Ok(())
    }
}

/// The recorded responses that the baseline replays.
#[derive(Clone, Default)]
struct Responses {
    upgrade: Arc<[u8]>,
    subscribe: Arc<[u8]>,
    query: Option<Arc<[u8]>>,
}

/// State shared by the threads of the baseline process.
#[derive(Default)]
struct Shared {
    responses: Mutex<Responses>,
    subscribers: Mutex<Arc<Vec<Arc<TcpStream>>>>,
    /// Subscribers accepted since the list was last rebuilt.
    joined: Mutex<Vec<Arc<TcpStream>>>,
}

impl Shared {
    /// Returns all subscribers. The list is shared, so that writers do not block each other.
    fn subscribers(&self) -> Arc<Vec<Arc<TcpStream>>> {
        let mut subscribers = lock(&self.subscribers);
        let mut joined = lock(&self.joined);
        if !joined.is_empty() {
            let known = subscribers.iter().cloned();
            *subscribers = Arc::new(known.chain(joined.drain(..)).collect());
        }
        Arc::clone(&subscribers)
    }

    fn close_subscribers(&self) {
        *lock(&self.subscribers) = Arc::default();
        lock(&self.joined).clear();
    }
}

/// Runs the baseline process.
pub fn serve(port: u16, control_port: u16) -> Result<(), Failure> {
    let shared = Arc::new(Shared::default());
    let listener = TcpListener::bind(("127.0.0.1", port))?;
    widen_backlog(&listener)?;
    for _ in 0..ACCEPTORS {
        let (listener, shared) = (listener.try_clone()?, Arc::clone(&shared));
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                match stream {
                    // A client that disconnects during the handshake is ignored.
                    Ok(stream) => drop(handshake(stream, &shared)),
                    Err(error) if error.kind() == ErrorKind::ConnectionAborted => {}
                    // Exit, so that clients fail immediately instead of waiting for a response.
                    Err(error) => {
                        eprintln!("the baseline cannot accept a connection: {error}");
                        std::process::exit(1);
                    }
                }
            }
        });
    }
    for stream in TcpListener::bind(("127.0.0.1", control_port))?.incoming() {
        let (stream, shared) = (stream?, Arc::clone(&shared));
        std::thread::spawn(move || serve_commands(stream, &shared));
    }
    Ok(())
}

fn handshake(mut stream: TcpStream, shared: &Shared) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let responses = lock(&shared.responses).clone();
    let mut request = Vec::new();
    let mut buffer = [0; 4_096];
    while !request.ends_with(b"\r\n\r\n") {
        let bytes = stream.read(&mut buffer)?;
        if bytes == 0 {
            return Ok(());
        }
        request.extend_from_slice(&buffer[..bytes]);
    }
    stream.write_all(&responses.upgrade)?;
    if let Some(response) = responses.query {
        std::thread::spawn(move || respond_to_queries(stream, &response));
        return Ok(());
    }
    if stream.read(&mut buffer)? == 0 {
        return Ok(());
    }
    // Register the subscriber before responding, because the benchmark may request the first frame as soon as the
    // client has the response.
    let stream = Arc::new(stream);
    lock(&shared.joined).push(Arc::clone(&stream));
    (&*stream).write_all(&responses.subscribe)
}

/// Responds to every message with the same bytes, changing only the id.
fn respond_to_queries(mut stream: TcpStream, response: &[u8]) -> Result<(), Failure> {
    let id_at = find(response, RESPONSE_PREFIX.as_bytes()).ok_or("the response has no id")?
        + RESPONSE_PREFIX.len();
    let mut buffer = vec![0; 64 * 1_024];
    let (mut received, mut out) = (Vec::new(), Vec::new());
    loop {
        let bytes = stream.read(&mut buffer)?;
        if bytes == 0 {
            return Ok(());
        }
        received.extend_from_slice(&buffer[..bytes]);
        let mut taken = 0;
        while let Some(request) = websocket_frame::first(&received[taken..])? {
            taken += request.bytes;
            let id = request
                .payload
                .get(REQUEST_PREFIX.len()..REQUEST_PREFIX.len() + ID_DIGITS)
                .ok_or("the request has no id")?;
            let begin = out.len() + id_at;
            out.extend_from_slice(response);
            out[begin..begin + ID_DIGITS].copy_from_slice(id);
        }
        received.drain(..taken);
        stream.write_all(&out)?;
        out.clear();
    }
}

fn serve_commands(mut stream: TcpStream, shared: &Shared) -> Result<(), Failure> {
    stream.set_nodelay(true)?;
    loop {
        let mut head = [0; HEAD_BYTES];
        stream.read_exact(&mut head)?;
        let [kind, a0, a1, a2, a3, l0, l1, l2, l3] = head;
        let argument = u32::from_be_bytes([a0, a1, a2, a3]);
        let mut bytes = vec![0; u32::from_be_bytes([l0, l1, l2, l3]) as usize];
        stream.read_exact(&mut bytes)?;
        match BaselineCommand::decode(kind, argument).ok_or("unknown command")? {
            BaselineCommand::SetUpgradeResponse => lock(&shared.responses).upgrade = bytes.into(),
            BaselineCommand::SetSubscribeResponse => {
                lock(&shared.responses).subscribe = bytes.into()
            }
            BaselineCommand::SetQueryResponse => lock(&shared.responses).query = Some(bytes.into()),
            BaselineCommand::WriteAll { threads } => {
                write_all(&shared.subscribers(), &bytes, threads)?
            }
            BaselineCommand::WriteOne { index } => {
                let subscribers = shared.subscribers();
                let one = subscribers.get(index as usize);
                (&**one.ok_or("no such subscriber")?).write_all(&bytes)?;
            }
            BaselineCommand::CloseSubscribers => shared.close_subscribers(),
        }
        stream.write_all(&[0])?;
    }
}

fn write_all(subscribers: &[Arc<TcpStream>], bytes: &[u8], threads: u32) -> Result<(), Failure> {
    let write = |part: &[Arc<TcpStream>]| {
        part.iter()
            .try_for_each(|subscriber| (&**subscriber).write_all(bytes))
    };
    if threads <= 1 {
        return Ok(write(subscribers)?);
    }
    std::thread::scope(|scope| {
        let part = subscribers.len().div_ceil(threads as usize).max(1);
        let writers: Vec<_> = subscribers
            .chunks(part)
            .map(|part| scope.spawn(move || write(part)))
            .collect();
        for writer in writers {
            writer.join().map_err(|_| "a writer panicked")??;
        }
        Ok(())
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
