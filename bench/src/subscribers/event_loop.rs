//! The epoll event loop that drives all subscriber sockets.

use std::io::{ErrorKind, Read as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

use hdrhistogram::Histogram;

use super::connection::{Connection, Phase, Totals};
use super::{Command, OpenResult, Progress, ReceivedChanges, Reply, SubscriberScript, TaskKind};
use crate::Failure;
use crate::epoll::{Epoll, Event, Events, connect};
use crate::row_marker::now_ns;
use crate::websocket_frame;

/// Maximum number of events per wait.
const EVENTS: usize = 1_024;

/// Size of the read buffer.
const READ_BYTES: usize = 256 * 1_024;

/// Token of the socket that signals a new command.
const WAKE: u64 = u64::MAX;

/// Number of sockets per source address. It is well below the number of ports, so that ports in TIME_WAIT do not
/// matter.
const SOCKETS_PER_SOURCE: usize = 8_000;

/// Number of source addresses, starting at 127.0.0.1.
const SOURCES: usize = 200;

/// Number of connections per task that may be reset before their upgrade.
const REDIALS_MAX: usize = 100;

/// A `Begin` command in progress.
struct Task {
    script: SubscriberScript,
    kind: TaskKind,
    next: usize,
    end: usize,
    pending: usize,
    pending_max: usize,
    started_ns: u64,
    redials: usize,
    each: Histogram<u64>,
    responses: [Vec<u8>; 2],
    reply: Reply<OpenResult>,
}

/// The state of the subscriber thread.
pub struct EventLoop {
    epoll: Epoll,
    woken: UnixStream,
    commands: Receiver<Command>,
    progress: Arc<Progress>,
    connections: Vec<Connection>,
    totals: Totals,
    task: Option<Task>,
    buffer: Vec<u8>,
    /// Total number of sockets opened.
    opened: usize,
}

impl EventLoop {
    pub fn new(
        woken: UnixStream,
        commands: Receiver<Command>,
        progress: Arc<Progress>,
    ) -> Result<Self, Failure> {
        woken.set_nonblocking(true)?;
        let epoll = Epoll::new()?;
        epoll.add(woken.as_fd(), WAKE)?;
        Ok(Self {
            epoll,
            woken,
            commands,
            progress,
            connections: Vec::new(),
            totals: Totals::new()?,
            task: None,
            buffer: vec![0; READ_BYTES],
            opened: 0,
        })
    }

    /// Runs until the handle is dropped or an error occurs.
    pub fn run(&mut self) -> Result<(), Failure> {
        let mut events = Events::new(EVENTS);
        loop {
            self.epoll.wait(&mut events)?;
            let mut woken = false;
            for event in events.iter() {
                if event.token == WAKE {
                    woken = true;
                } else if let Err(failure) = self.handle_event(event) {
                    return self.fail(failure, event.token);
                }
            }
            // Handle commands after the events, because a command may close sockets that the events refer to.
            if woken && !self.commands()? {
                return Ok(());
            }
        }
    }

    fn fail(&mut self, failure: Failure, socket: u64) -> Result<(), Failure> {
        let text = format!("socket {socket}: {failure}");
        if let Some(task) = self.task.take() {
            let _ = task.reply.send(Err(text.clone().into()));
        }
        Err(text.into())
    }

    /// Executes the pending commands. Returns false once the channel is closed.
    fn commands(&mut self) -> Result<bool, Failure> {
        while matches!(self.woken.read(&mut self.buffer), Ok(bytes) if bytes > 0) {}
        loop {
            match self.commands.try_recv() {
                Ok(command) => self.command(command)?,
                Err(TryRecvError::Empty) => return Ok(true),
                Err(TryRecvError::Disconnected) => return Ok(false),
            }
        }
    }

    fn command(&mut self, command: Command) -> Result<(), Failure> {
        match command {
            Command::Begin(kind, script, pending_max, reply) => {
                self.begin(kind, script, pending_max, reply)?;
            }
            Command::Take(reply) => {
                let totals = std::mem::replace(&mut self.totals, Totals::new()?);
                let changes = self.connections.iter_mut();
                let received = ReceivedChanges {
                    changes: changes
                        .map(|connection| std::mem::take(&mut connection.changes))
                        .collect(),
                    latency: totals.latency,
                    pings: totals.pings,
                    sample: totals.sample,
                };
                let _ = reply.send(Ok(received));
            }
            Command::Close(reply) => {
                self.connections = Vec::new();
                let _ = reply.send(Ok(()));
            }
        }
        Ok(())
    }

    fn begin(
        &mut self,
        kind: TaskKind,
        script: SubscriberScript,
        pending_max: usize,
        reply: Reply<OpenResult>,
    ) -> Result<(), Failure> {
        let open = self.connections.len();
        let (next, end) = match kind {
            TaskKind::Open { sockets } => (open, open + sockets),
            TaskKind::Subscribe => (0, open),
        };
        self.totals.rows = 0;
        self.totals.last_seq = u64::MAX;
        self.task = Some(Task {
            script,
            kind,
            next,
            end,
            pending: 0,
            pending_max,
            started_ns: now_ns(),
            redials: 0,
            each: Histogram::new(3)?,
            responses: Default::default(),
            reply,
        });
        self.advance()
    }

    /// Starts as many sockets as the concurrency limit allows, and completes the task once all are live.
    fn advance(&mut self) -> Result<(), Failure> {
        while let Some(task) = &mut self.task
            && task.next < task.end
            && task.pending < task.pending_max
        {
            let socket = task.next;
            task.next += 1;
            task.pending += 1;
            match task.kind {
                TaskKind::Open { .. } => self.connect(socket)?,
                TaskKind::Subscribe => {
                    self.connections[socket].started_ns = now_ns();
                    self.subscribe(socket)?;
                }
            }
        }
        if let Some(task) = self.task.take_if(|task| task.pending == 0) {
            let elapsed = Duration::from_nanos(now_ns() - task.started_ns);
            let _ = task.reply.send(Ok(OpenResult {
                elapsed,
                each: task.each,
                rows: self.totals.rows,
                last_seq: self.totals.last_seq,
                responses: task.responses,
            }));
        }
        Ok(())
    }

    fn connect(&mut self, socket: usize) -> Result<(), Failure> {
        let stream = self.dial(socket)?;
        self.connections.push(Connection::new(stream));
        Ok(())
    }

    fn dial(&mut self, socket: usize) -> Result<TcpStream, Failure> {
        let task = self.task.as_ref().ok_or("no task")?;
        let source = u8::try_from(1 + self.opened / SOCKETS_PER_SOURCE % SOURCES)?;
        self.opened += 1;
        let stream = connect(Ipv4Addr::new(127, 0, 0, source), task.script.port)?;
        self.epoll.add(stream.as_fd(), socket as u64)?;
        Ok(stream)
    }

    /// Reconnects a socket. During a burst of thousands of connections, the kernel occasionally resets one before the
    /// server accepts it.
    fn redial(&mut self, socket: usize) -> Result<(), Failure> {
        let task = self.task.as_mut().ok_or("reset without a task")?;
        task.redials += 1;
        if task.redials > REDIALS_MAX {
            return Err(format!("{REDIALS_MAX} connections were reset").into());
        }
        let stream = self.dial(socket)?;
        let started_ns = self.connections[socket].started_ns;
        self.connections[socket] = Connection::new(stream);
        self.connections[socket].started_ns = started_ns;
        Ok(())
    }

    /// Sends a socket's subscribe messages.
    fn subscribe(&mut self, socket: usize) -> Result<(), Failure> {
        let task = self.task.as_ref().ok_or("no task")?;
        let connection = &mut self.connections[socket];
        let count = task.script.subscriptions;
        connection.phase = if count == 0 {
            Phase::Live
        } else {
            Phase::Loading { left: count }
        };
        connection.send_messages((0..count).map(|number| (task.script.message)(socket, number)))
    }

    fn handle_event(&mut self, event: Event) -> Result<(), Failure> {
        let socket = usize::try_from(event.token)?;
        let connection = &mut self.connections[socket];
        if connection.phase == Phase::Connecting {
            if let Some(error) = connection.stream.take_error()? {
                return Err(format!("cannot connect: {error}").into());
            }
            if !event.writable {
                return Ok(());
            }
            let task = self.task.as_ref().ok_or("connected without a task")?;
            let authorizations = &task.script.authorizations;
            let request = websocket_frame::upgrade(&authorizations[socket % authorizations.len()]);
            connection.phase = Phase::Upgrading;
            connection.send(request.as_bytes())?;
        } else if event.writable {
            connection.flush()?;
        }
        if event.readable {
            self.read(socket, event)?;
        }
        Ok(())
    }

    fn read(&mut self, socket: usize, event: Event) -> Result<(), Failure> {
        loop {
            let connection = &mut self.connections[socket];
            let before = connection.phase;
            let bytes = match connection.stream.read(&mut self.buffer) {
                Ok(0) => return Err(format!("closed by the server in state {before:?}").into()),
                Ok(bytes) => bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error)
                    if error.kind() == ErrorKind::ConnectionReset && before == Phase::Upgrading =>
                {
                    return self.redial(socket);
                }
                Err(error) => return Err(format!("{error} in state {before:?}").into()),
            };
            if socket == 0
                && before != Phase::Live
                && let Some(task) = &mut self.task
            {
                let part = usize::from(matches!(before, Phase::Loading { .. }));
                task.responses[part].extend_from_slice(&self.buffer[..bytes]);
            }
            connection.receive(&self.buffer[..bytes], &mut self.totals, &self.progress)?;
            let after = connection.phase;
            if after == (Phase::Loading { left: 0 }) {
                self.subscribe(socket)?;
            }
            if self.connections[socket].phase == Phase::Live && before != Phase::Live {
                self.mark_live(socket)?;
            }
            // A short read means that the socket is drained. Epoll reports when more data arrives.
            if bytes < self.buffer.len() && !event.closed {
                return Ok(());
            }
        }
    }

    /// Records that all of a socket's subscriptions are live.
    fn mark_live(&mut self, socket: usize) -> Result<(), Failure> {
        let started_ns = self.connections[socket].started_ns;
        if let Some(task) = &mut self.task {
            task.pending -= 1;
            task.each.record((now_ns() - started_ns) / 1_000)?;
        }
        self.advance()
    }
}
