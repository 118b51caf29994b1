//! The storages of one server, and the cache that they share.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kalam_model::{StorageDef, StorageKind, TableOptions, Timestamp};
use object_store::memory::InMemory;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::cache::Cache;
use crate::error::Error;
use crate::storage::{Backend, Bucket, Folder, Storage, client};
use crate::{credentials, names, validate_storage};

/// What requests get when the server stops: enough for the last manifests, and to give a lease back.
const CLOSING_TIME: Duration = Duration::from_millis(1_500);

/// How files are reached.
pub struct FileOptions {
    /// The storage `local`. Without a folder it is in memory, for tests.
    pub local: Option<PathBuf>,
    pub cache_bytes: usize,
    /// Runs requests to buckets; without it there are none.
    pub runtime: Option<Handle>,
    pub bucket_timeout_ms: u64,
    /// Seals credentials.
    pub secret: Vec<u8>,
    /// Whether a bucket without credentials is reached with the machine's own role.
    pub machine_credentials: bool,
    /// Called before each operation that changes a folder. Tests make it fail, or end the process.
    pub before_change: fn() -> io::Result<()>,
}

impl Default for FileOptions {
    fn default() -> Self {
        Self {
            local: None,
            cache_bytes: 64 << 20,
            runtime: None,
            bucket_timeout_ms: 20_000,
            secret: Vec::new(),
            machine_credentials: false,
            before_change: || Ok(()),
        }
    }
}

/// Opens storages when they are first used.
pub struct Files {
    options: FileOptions,
    cache: Arc<Cache>,
    local: Arc<Storage>,
    opened: Mutex<BTreeMap<String, Opened>>,
    closing: watch::Sender<Option<Instant>>,
}

struct Opened {
    created_at: Timestamp,
    revision: u32,
    storage: Arc<Storage>,
}

impl Files {
    #[must_use]
    pub fn new(options: FileOptions) -> Self {
        let closing = watch::Sender::new(None);
        let backend = match options.local.clone() {
            Some(root) => Backend::Folder(Folder {
                root,
                before_change: options.before_change,
            }),
            None => Backend::Bucket(Bucket::new(
                Arc::new(InMemory::new()),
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
            local: Arc::new(Storage { id, backend }),
            opened: Mutex::default(),
            options,
            closing,
        }
    }

    #[must_use]
    pub fn local(&self) -> Arc<Storage> {
        Arc::clone(&self.local)
    }

    #[must_use]
    pub fn local_folder(&self) -> Option<&Path> {
        self.options.local.as_deref()
    }

    /// The storage in this revision, or in a later one that is in use.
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
        });
        opened.insert(
            def.id.clone(),
            Opened {
                created_at,
                revision,
                storage: Arc::clone(&storage),
            },
        );
        Ok(storage)
    }

    /// Checks a new or changed definition, and seals the credentials into it if there are new ones. Makes no request.
    pub fn admit(
        &self,
        def: &mut StorageDef,
        new_credentials: Option<&str>,
        existing: &[StorageDef],
    ) -> Result<(), Error> {
        names::check_templates(&def.templates)?;
        match def.kind {
            StorageKind::Filesystem => validate_storage::check_folder(def, self.local_folder())?,
            _ => validate_storage::check_bucket(def)?,
        }
        for other in existing.iter().filter(|other| other.id != def.id) {
            validate_storage::check_apart(def, other)?;
        }
        if let Some(json) = new_credentials {
            def.sealed_credentials = Some(credentials::seal(&self.options.secret, def, json)?);
        }
        self.backend(def).map(drop)
    }

    /// Memory of the cache.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.cache.bytes()
    }

    /// Makes requests to buckets end soon, those under way too.
    pub fn close(&self) {
        self.closing
            .send_replace(Some(Instant::now() + CLOSING_TIME));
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
            return Ok(Backend::Folder(Folder {
                root: PathBuf::from(&def.base),
                before_change: options.before_change,
            }));
        }
        if credentials.is_none() && (!options.machine_credentials || def.config.endpoint.is_some())
        {
            return Err(Error::definition(
                "CREDENTIALS are missing; the machine's own role needs `storage.machine_credentials = true` and no endpoint",
            ));
        }
        let runtime = options
            .runtime
            .clone()
            .ok_or_else(|| Error::definition("this server reaches no buckets"))?;
        let store = client::build(def, credentials.as_ref()).map_err(|_| {
            Error::definition("no client can be made of these CREDENTIALS: is the key complete?")
        })?;
        let (prefix, timeout) = (
            def.config.prefix.clone().unwrap_or_default(),
            Duration::from_millis(options.bucket_timeout_ms),
        );
        Ok(Backend::Bucket(Bucket::new(
            store,
            def.kind,
            prefix,
            Some(runtime),
            timeout,
            self.closing.subscribe(),
        )))
    }
}
