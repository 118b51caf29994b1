//! Lists and downloads exports through any node of a cluster.
//!
//! A download opens the file again for each chunk. A slow client therefore cannot keep a deleted export on the disk.

use std::cmp::Reverse;
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kalam_engine::cluster::{Call, Target};
use kalam_engine::{JobStatus, Jobs};
use kalam_model::{AuditRecord, Caller, MemberId, ServerError, Timestamp, UserId};
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::archive::file_error;
use super::{ExportFilter, ExportRecord, Exports};
use crate::user_data_error::UserDataError;

const CHUNK_BYTES: u64 = 256 << 10;

/// How long another node may take to return its list, or one chunk.
const RESPONSE_WAIT_MAX: Duration = Duration::from_secs(5);

impl Call for ExportFilter {
    const NAME: &'static str = "list_exports";

    type Response = Vec<ExportRecord>;
}

/// A request for the chunk of a completed export that starts at `offset`.
#[derive(Serialize, Deserialize)]
struct ReadChunk {
    user: UserId,
    id: String,
    offset: u64,
    /// Whether the caller is an administrator, who can also read the exports that the user has not started.
    is_admin: bool,
}

impl Call for ReadChunk {
    const NAME: &'static str = "read_export";

    /// `None` if the node does not have the export.
    type Response = Result<Option<Chunk>, ServerError>;
}

/// A part of an export's file.
#[derive(Serialize, Deserialize)]
struct Chunk {
    bytes: Bytes,
    file_bytes: u64,
}

/// A download in progress.
pub struct Download {
    exports: Arc<Exports>,
    /// The node that stores the export, or `None` for this node.
    node: Option<MemberId>,
    next: ReadChunk,
    /// The chunk with which the export was found, until it is returned.
    first: Option<Bytes>,
    file_bytes: u64,
}

impl Download {
    /// Returns the size of the whole file.
    #[must_use]
    pub const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Returns the next chunk, or `None` at the end. Fails if the export was deleted in the meantime.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, ServerError> {
        let bytes = match self.first.take() {
            Some(bytes) => bytes,
            None if self.next.offset >= self.file_bytes => return Ok(None),
            None => {
                let chunk = self.exports.read_from(self.node, &self.next).await;
                let chunk = chunk.and_then(|chunk| chunk.ok_or_else(|| not_found(&self.next.id)));
                chunk.map_err(|error| error.to_server_error())?.bytes
            }
        };
        self.next.offset += bytes.len() as u64;
        Ok(Some(bytes))
    }
}

/// Handles the requests of other nodes. It does nothing on a single node.
pub(super) fn serve(exports: &Arc<Exports>) {
    let Some(cluster) = exports.engine.cluster() else {
        return;
    };
    let (listing, reading) = (Arc::clone(exports), Arc::clone(exports));
    cluster.serve(Handle::current(), move |_, filter: ExportFilter| {
        std::future::ready(listing.inventory.list(&filter))
    });
    cluster.serve(Handle::current(), move |_, request: ReadChunk| {
        let exports = Arc::clone(&reading);
        async move {
            let chunk = exports.read_local(&request).await;
            chunk.map_err(|error| error.to_server_error())
        }
    });
}

impl Exports {
    /// Returns the matching exports of all nodes, newest first, and the nodes that did not respond.
    pub async fn list(&self, filter: &ExportFilter) -> (Vec<ExportRecord>, Vec<MemberId>) {
        let (nodes, mut calls) = (self.other_nodes(), Vec::new());
        for node in &nodes {
            calls.push(self.call(*node, filter));
        }
        let responses = join_all(calls).await;
        let (mut records, mut silent) = (self.inventory.list(filter), Vec::new());
        for (node, response) in nodes.into_iter().zip(responses) {
            match response {
                Some(found) => records.extend(found),
                None => silent.push(node),
            }
        }
        records.sort_by_key(|record| Reverse(record.created_at));
        (records, silent)
    }

    /// Starts the download of an export of `user`, after checking that the caller may read it.
    pub async fn download(
        self: &Arc<Self>,
        caller: &Caller,
        user: &str,
        id: &str,
        client_ip: IpAddr,
    ) -> Result<Download, UserDataError> {
        let request = ReadChunk {
            user: self
                .readable_user(caller, user)?
                .ok_or_else(|| not_found(id))?,
            id: id.to_owned(),
            offset: 0,
            is_admin: caller.role.is_admin(),
        };
        let (node, chunk) = self.locate(&request).await?;
        if request.user != caller.user {
            let record = AuditRecord {
                at: Timestamp::now(),
                actor: caller.user.clone(),
                as_user: None,
                action: "DOWNLOAD_EXPORT".to_owned(),
                target: format!("{user}/{id}"),
                result: "success".to_owned(),
                details: None,
                request_id: None,
                address: Some(client_ip.to_string()),
            };
            self.engine.audit(record).await?;
        }
        Ok(Download {
            exports: Arc::clone(self),
            node,
            next: request,
            first: Some(chunk.bytes),
            file_bytes: chunk.file_bytes,
        })
    }

    /// Checks that the caller may read the exports of a user. Only an administrator learns that the user does not
    /// exist.
    fn readable_user(&self, caller: &Caller, name: &str) -> Result<Option<UserId>, UserDataError> {
        if caller.user.as_str() == name {
            return Ok(Some(caller.user.clone()));
        }
        let account = match UserId::new(name) {
            Some(id) if caller.role.is_admin() => self.engine.users().get(&id)?,
            _ => None,
        };
        if !caller.role.is_admin() || account.as_ref().is_some_and(|one| one.role > caller.role) {
            return Err(UserDataError::ForeignExport);
        }
        Ok(account.map(|account| account.id.clone()))
    }

    /// Finds the node that stores an export, and reads the first chunk.
    async fn locate(
        &self,
        request: &ReadChunk,
    ) -> Result<(Option<MemberId>, Chunk), UserDataError> {
        if let Some(chunk) = self.read_local(request).await? {
            return Ok((None, chunk));
        }
        // The id names its node, unless that node was a single node at the time.
        let (named, mut nodes) = (Jobs::node_of(&request.id), self.other_nodes());
        nodes.sort_by_key(|node| Some(*node) != named);
        for node in nodes {
            match self.read_from(Some(node), request).await {
                Ok(Some(chunk)) => return Ok((Some(node), chunk)),
                Err(error) if Some(node) == named => return Err(error),
                Ok(None) | Err(_) => {}
            }
        }
        Err(not_found(&request.id))
    }

    async fn read_from(
        &self,
        node: Option<MemberId>,
        request: &ReadChunk,
    ) -> Result<Option<Chunk>, UserDataError> {
        let Some(node) = node else {
            return self.read_local(request).await;
        };
        let response = self.call(node, request).await;
        let chunk = response.ok_or(UserDataError::ExportUnreachable { node })?;
        chunk.map_err(|error| UserDataError::Forwarded(Box::new(error)))
    }

    async fn read_local(&self, request: &ReadChunk) -> Result<Option<Chunk>, UserDataError> {
        let Some(record) = self.inventory.get(&request.id) else {
            return Ok(None);
        };
        let is_readable = record.user == request.user && (request.is_admin || record.is_own());
        if !is_readable || record.status != JobStatus::Completed {
            return Ok(None);
        }
        let (path, offset) = (self.inventory.zip_path(&record.id), request.offset);
        let length = record.bytes.saturating_sub(offset).min(CHUNK_BYTES) as usize;
        let reading = tokio::task::spawn_blocking(move || read_range(&path, offset, length));
        match reading
            .await
            .map_err(|_| UserDataError::Internal("the task that reads the export panicked"))?
        {
            Ok(bytes) => Ok(Some(Chunk {
                bytes,
                file_bytes: record.bytes,
            })),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(file_error(error)),
        }
    }

    fn other_nodes(&self) -> Vec<MemberId> {
        let Some(cluster) = self.engine.cluster() else {
            return Vec::new();
        };
        let nodes = cluster.replicas().into_iter();
        nodes.filter(|node| *node != cluster.member()).collect()
    }

    /// Sends a request to another node. Returns `None` if the node does not respond, or runs a release without exports.
    async fn call<C: Call>(&self, node: MemberId, request: &C) -> Option<C::Response> {
        let calling = self.engine.cluster()?.call(Target::Member(node), request);
        let response = tokio::time::timeout(RESPONSE_WAIT_MAX, calling).await;
        response.ok()?.ok()
    }
}

fn read_range(path: &Path, offset: u64, length: usize) -> io::Result<Bytes> {
    let (mut file, mut bytes) = (File::open(path)?, vec![0; length]);
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

fn not_found(id: &str) -> UserDataError {
    UserDataError::ExportNotFound { id: id.to_owned() }
}
