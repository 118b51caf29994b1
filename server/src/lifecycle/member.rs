//! Opens the engine of a cluster member: forms or joins the cluster, agrees on the shared secrets and catches up.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use kalam_engine::{Engine, EngineOptions};
use kalam_model::GroupLayout;
use kalam_model::member::MemberSettings;
use kalam_raft::{ClusterOptions, Discovery, Host, Secrets};
use kalam_serving::client_stream::Listener;
use kalam_serving::config::{Config, Secret, parse_address, without_port};
use kalam_store::Store;

use super::database::{engine_options, open_database, with_storages};
use super::{FirstPassword, blocking, close, first_start};
use crate::error::Error;
use crate::http::starting::reject_requests_during;
use crate::secret_files::{self, JWT_SECRET, STORAGE_KEY};

/// The number of distinct node numbers in snowflake ids.
const SNOWFLAKE_NODES: u32 = 1_024;

/// A member that has caught up with its cluster.
pub(super) struct Member {
    pub engine: Arc<Engine>,
    pub host: Arc<Host>,
    pub first_password: Option<FirstPassword>,
}

/// Starts a member whose HTTP server is bound to `address`. Requests on `listener` get a 503 until this returns.
pub(super) async fn open(
    config: &Config,
    listener: &Listener,
    address: SocketAddr,
) -> Result<Member, Error> {
    let owned = config.clone();
    let (store, host) = blocking(move || listen(&owned, address)).await?;
    reject_requests_during(
        listener,
        || host.waiting_for(),
        start(config, store, Arc::clone(&host)),
    )
    .await
}

fn listen(config: &Config, http: SocketAddr) -> Result<(Store, Arc<Host>), Error> {
    let settings = &config.cluster;
    let address = parse_address(&settings.address).expect("the configuration was checked");
    let options = ClusterOptions {
        api_address: match settings.api_address.as_str() {
            "" => format!(
                "{}://{}:{}",
                config.scheme(),
                without_port(&address),
                http.port()
            ),
            url => url.trim_end_matches('/').to_owned(),
        },
        peers: settings.peers.0.clone(),
        heartbeat_ms: settings.heartbeat_ms,
        log_bytes_max: settings.log_bytes_max,
        initial_layout: GroupLayout::split_into(settings.initial_groups).unwrap_or_default(),
        settings: MemberSettings {
            zone: settings.zone.trim().to_owned(),
            replicas: settings.replicas,
        },
        replace_after: Some(Duration::from_secs(settings.replace_after_seconds))
            .filter(|time| !time.is_zero()),
        address,
    };
    let listen = if settings.listen.is_empty() {
        options.address.clone()
    } else {
        settings.listen.trim().to_owned()
    };
    let secret = settings
        .secret
        .as_ref()
        .expect("the configuration was checked")
        .expose();
    let store = open_database(config)?;
    let host = Host::listen(
        &listen,
        secret.as_bytes(),
        options,
        store.clone(),
        own_secrets(config)?,
    )?;
    Ok((store, Arc::new(host)))
}

async fn start(config: &Config, store: Store, host: Arc<Host>) -> Result<Member, Error> {
    let discovery = host.discover().await?;
    match &discovery {
        Discovery::Found => drop(secret_files::secret(
            config.jwt.secret.as_ref(),
            &config.data.dir,
            JWT_SECRET,
        )?),
        Discovery::Join { secrets } => adopt_secrets(config, secrets, OwnFiles::Replace)?,
        Discovery::Restart { secrets } => adopt_secrets(config, secrets, OwnFiles::Keep)?,
    }
    let store = with_storages(config, store)?;
    host.set_secrets(own_secrets(config)?);
    let mut first_password = None;
    match discovery {
        Discovery::Found => {
            first_password = create_database(config, store.clone()).await?;
            host.found().await?;
        }
        Discovery::Join { .. } => host.join().await?,
        Discovery::Restart { .. } => {}
    }
    let member = host
        .member()
        .expect("the node has formed or joined a cluster");
    tracing::info!(node = member.0, "started as a cluster member");
    let options = EngineOptions {
        node: (member.0 % SNOWFLAKE_NODES) as u16,
        ..engine_options(config, &store)
    };
    let starting = Arc::clone(&host);
    let start_proposer =
        move |applier, live| kalam_segment::block_on(starting.start(applier, live));
    let engine =
        blocking(move || Ok(Engine::open_member(store, &options, start_proposer)?)).await?;
    if let Err(error) = host.wait_until_ready().await {
        close(engine).await;
        return Err(error.into());
    }
    Ok(Member {
        engine,
        host,
        first_password,
    })
}

/// Runs the database as a single node once, which creates the default namespace and root, or recovers from a crash.
async fn create_database(config: &Config, store: Store) -> Result<Option<FirstPassword>, Error> {
    let own_config = config.clone();
    let engine = blocking(move || super::database::open_engine(&own_config, store)).await?;
    let started = async {
        engine.expire_presence_rows().await.map_err(Error::Engine)?;
        first_start(&engine, config).await
    };
    let first_password = started.await;
    close(engine).await;
    first_password
}

/// Returns the file name, setting name and configured value of each secret that all members share.
fn shared_secrets(config: &Config) -> [(&'static str, &'static str, Option<&Secret>); 2] {
    [
        (JWT_SECRET, "jwt.secret", config.jwt.secret.as_ref()),
        (STORAGE_KEY, "storage.key", config.storage.key.as_ref()),
    ]
}

fn own_secrets(config: &Config) -> Result<Secrets, Error> {
    let mut secrets = Secrets::new();
    for (file, _, configured) in shared_secrets(config) {
        let secret = secret_files::existing(configured, &config.data.dir, file)?;
        secrets.extend(secret.map(|secret| (file.to_owned(), secret.into())));
    }
    Ok(secrets)
}

/// The treatment of a secret file that differs from the cluster's secret.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnFiles {
    /// The node has no data, so its files protect nothing.
    Replace,
    Keep,
}

/// Stores the secrets that this node lacks, and fails if it has different ones.
fn adopt_secrets(config: &Config, cluster: &Secrets, files: OwnFiles) -> Result<(), Error> {
    for (file, setting, configured) in shared_secrets(config) {
        match (
            secret_files::existing(configured, &config.data.dir, file)?,
            cluster.get(file),
        ) {
            (Some(own), Some(shared)) if own == *shared => {}
            (Some(_), Some(_)) if configured.is_some() || files == OwnFiles::Keep => {
                return Err(Error::SecretDiffers { setting, file });
            }
            (_, Some(shared)) => secret_files::store(&config.data.dir, file, shared)?,
            (Some(_), None) => {}
            (None, None) => return Err(Error::SecretMissing { setting, file }),
        }
    }
    Ok(())
}
