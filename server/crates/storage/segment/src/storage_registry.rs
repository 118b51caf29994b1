//! The registry of a server's open storages, and the cache that they share.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use kalam_model::{StorageDef, StorageKind, TableOptions, Timestamp};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::cache::Cache;
use crate::error::Error;
use crate::replicas::{Replicas, SharedReplicas};
use crate::storage::{Backend, Bucket, FilesystemBackend, Storage, bucket_client};
use crate::{credentials, file_names, validate_storage};

/// The time that requests get at shutdown. It is enough to write the last manifests and release a lease.
const SHUTDOWN_GRACE: Duration = Duration::from_millis(1_500);

/// The options for accessing storages.
pub struct FileOptions {
    /// The directory of the storage `local`. If `None`, the storage is in memory, for tests.
    pub local: Option<PathBuf>,
    pub cache_bytes: usize,
    /// The runtime for requests to buckets and to the other members of a cluster. Without it, neither can be used.
    pub runtime: Option<Handle>,
    pub bucket_timeout_ms: u64,
    /// The secret from which the key for encrypting credentials is derived.
    pub secret: Vec<u8>,
    /// True if a bucket without credentials may be accessed with the machine's own cloud role.
    pub machine_credentials: bool,
    /// A hook that runs before each file system change. Tests use it to inject errors or to exit the process.
    pub before_change: fn() -> io::Result<()>,
}

impl Default for FileOptions {
    fn default() -> Self {
        Self {
            local: None,
            cache_bytes: 240 << 20,
            runtime: None,
            bucket_timeout_ms: 20_000,
            secret: Vec::new(),
            machine_credentials: false,
            before_change: || Ok(()),
        }
    }
}

/// The storages of a server. Each is opened on first use.
pub struct StorageRegistry {
    options: FileOptions,
    cache: Arc<Cache>,
    local: Arc<Storage>,
    opened: Mutex<BTreeMap<String, OpenStorage>>,
    closing: watch::Sender<Option<Instant>>,
}

/// An open storage, with the revision of the definition that it was opened from.
struct OpenStorage {
    created_at: Timestamp,
    revision: u32,
    storage: Arc<Storage>,
}

impl StorageRegistry {
    #[must_use]
    pub fn new(options: FileOptions) -> Self {
        let closing = watch::Sender::new(None);
        let backend = match options.local.clone() {
            Some(root) => Backend::Filesystem(FilesystemBackend {
                root,
                before_change: options.before_change,
            }),
            None => Backend::Bucket(Bucket::new(
                bucket_client::BucketClient::in_memory(),
                StorageKind::Filesystem,
                String::new(),
                None,
                Duration::ZERO,
                closing.subscribe(),
            )),
        };
        let id = TableOptions::LOCAL_STORAGE.to_owned();
        Self {
            cache: Arc::new(Cache::new(options.cache_bytes)),
            local: Arc::new(Storage {
                id,
                backend,
                replicas: SharedReplicas::default(),
            }),
            opened: Mutex::default(),
            options,
            closing,
        }
    }

    #[must_use]
    pub fn local(&self) -> Arc<Storage> {
        Arc::clone(&self.local)
    }

    /// Sets the nodes from which missing and corrupt files of directories are read. Only the first call has an effect.
    pub fn set_replicas(&self, replicas: Weak<dyn Replicas>) {
        self.local.replicas.get_or_init(|| replicas);
    }

    #[must_use]
    pub fn runtime(&self) -> Option<&Handle> {
        self.options.runtime.as_ref()
    }

    #[must_use]
    pub fn local_directory(&self) -> Option<&Path> {
        self.options.local.as_deref()
    }

    /// Returns the storage for this definition, or for a later revision if that is already open.
    pub fn storage(&self, def: &StorageDef) -> Result<Arc<Storage>, Error> {
        let StorageDef {
            created_at,
            revision,
            ..
        } = *def;
        let mut opened = self.opened.lock();
        if let Some(known) = opened
            .get(&def.id)
            .filter(|known| known.created_at == created_at && known.revision >= revision)
        {
            return Ok(Arc::clone(&known.storage));
        }
        let storage = Arc::new(Storage {
            id: def.id.clone(),
            backend: self.backend(def)?,
            replicas: Arc::clone(&self.local.replicas),
        });
        opened.insert(
            def.id.clone(),
            OpenStorage {
                created_at,
                revision,
                storage: Arc::clone(&storage),
            },
        );
        Ok(storage)
    }

    /// Validates a new or changed definition, and stores any new credentials in it, encrypted. Sends no request.
    pub fn prepare_definition(
        &self,
        def: &mut StorageDef,
        new_credentials: Option<&str>,
        existing: &[StorageDef],
    ) -> Result<(), Error> {
        file_names::check_templates(&def.templates)?;
        match def.kind {
            StorageKind::Filesystem => {
                validate_storage::check_filesystem(def, self.local_directory())?
            }
            _ => validate_storage::check_bucket(def)?,
        }
        for other in existing.iter().filter(|other| other.id != def.id) {
            validate_storage::check_no_overlap(def, other)?;
        }
        if let Some(json) = new_credentials {
            def.sealed_credentials = Some(credentials::seal(&self.options.secret, def, json)?);
        }
        self.backend(def).map(drop)
    }

    /// Encrypts a secret with the storage key. Decrypting it needs the same associated data.
    pub fn encrypt(&self, associated: &[u8], plain: &[u8]) -> Result<Vec<u8>, Error> {
        credentials::encrypt(&self.options.secret, associated, plain)
    }

    /// Reverses [`encrypt`](Self::encrypt). Returns `None` if the key or the associated data differs.
    #[must_use]
    pub fn decrypt(&self, associated: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        credentials::decrypt(&self.options.secret, associated, sealed)
    }

    /// Returns the memory used by the cache.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.cache.bytes()
    }

    /// Sets a short deadline for all requests to buckets, including those in flight.
    pub fn close(&self) {
        self.closing
            .send_replace(Some(Instant::now() + SHUTDOWN_GRACE));
    }

    /// Undoes [`close`](Self::close), including the failures that it has caused.
    pub fn reopen(&self) {
        self.closing.send_replace(None);
        self.opened.lock().clear();
    }

    pub(crate) fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    fn backend(&self, def: &StorageDef) -> Result<Backend, Error> {
        let options = &self.options;
        let sealed = def.sealed_credentials.as_ref();
        let credentials = sealed
            .map(|sealed| credentials::unseal(&options.secret, def, sealed))
            .transpose()?;
        if def.kind == StorageKind::Filesystem {
            return Ok(Backend::Filesystem(FilesystemBackend {
                root: PathBuf::from(&def.base),
                before_change: options.before_change,
            }));
        }
        if credentials.is_none() && (!options.machine_credentials || def.config.endpoint.is_some())
        {
            return Err(Error::definition(
                "CREDENTIALS are missing; using the machine's own cloud role requires `storage.machine_credentials = true` and no endpoint",
            ));
        }
        let runtime = options
            .runtime
            .clone()
            .ok_or_else(|| Error::definition("this server cannot access buckets"))?;
        let client = bucket_client::build(def, credentials.as_ref()).map_err(|_| {
            Error::definition(
                "cannot create a client from these CREDENTIALS; check that the key is complete",
            )
        })?;
        let (prefix, timeout) = (
            def.config.prefix.clone().unwrap_or_default(),
            Duration::from_millis(options.bucket_timeout_ms),
        );
        Ok(Backend::Bucket(Bucket::new(
            client,
            def.kind,
            prefix,
            Some(runtime),
            timeout,
            self.closing.subscribe(),
        )))
    }
}
