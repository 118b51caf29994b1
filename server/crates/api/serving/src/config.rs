//! The server's settings. Later sources take precedence: defaults, a TOML file, the environment, the command line.
//!
//! Every setting is declared once, in `settings!` below. The reference page, `--print-config`, the environment
//! variables and `system.settings` are derived from that declaration.

mod accounts;
mod backup_schedule;
mod cache_budget;
mod cluster_addresses;
mod display_setting;
#[cfg(test)]
mod generate_reference;
mod load;
mod memory_defaults;
mod oidc_providers;
mod scheme;
mod trusted_proxies;
mod value_types;

pub use cluster_addresses::PeerList;
pub use display_setting::{Entry, Origin};
pub use load::{ConfigError, Overrides};
pub use oidc_providers::ProviderList;
pub use scheme::Scheme;
pub use trusted_proxies::Proxies;
pub use value_types::{DurabilitySetting, LogFormat, LogLevel, Origins, Secret};

pub use cluster_addresses::parse_address;
pub(crate) use oidc_providers::{AudienceClaim, KeySource, ProviderSetting};
use value_types::Setting;
pub use value_types::without_port;

/// Declares `Config` and its sections, together with their defaults and descriptions.
macro_rules! settings {
    (
        top { $($(#[doc = $top_doc:literal])+ $top:ident: $top_type:ty = $top_default:expr,)* }
        $($(#[doc = $section_doc:literal])+ $section:ident: $section_type:ident {
            $($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:expr,)*
        })*
    ) => {
        /// All settings.
        #[derive(Clone, Debug, serde::Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct Config {
            $($(#[doc = $top_doc])+ pub $top: $top_type,)*
            $($(#[doc = $section_doc])+ pub $section: $section_type,)*
            /// The source of each setting that does not use its default.
            #[serde(skip)]
            origins: std::collections::BTreeMap<&'static str, Origin>,
        }

        impl Default for Config {
            fn default() -> Self {
                Self {
                    $($top: $top_default,)*
                    $($section: $section_type::default(),)*
                    origins: std::collections::BTreeMap::new(),
                }
            }
        }

        $(
            $(#[doc = $section_doc])+
            #[derive(Clone, Debug, serde::Deserialize)]
            #[serde(default, deny_unknown_fields)]
            pub struct $section_type {
                $($(#[doc = $doc])+ pub $name: $type,)*
            }

            impl Default for $section_type {
                fn default() -> Self {
                    Self { $($name: $default,)* }
                }
            }
        )*

        impl Config {
            /// The key and description of each section, in the order of the reference page.
            #[cfg(test)]
            const SECTIONS: &'static [(&'static str, &'static str)] =
                &[$((stringify!($section), concat!($($section_doc),+)),)*];

            /// Returns every setting with its current value, in the order of the reference page.
            #[must_use]
            pub fn entries(&self) -> Vec<Entry> {
                let defaults = Self::default();
                vec![
                    $(self.entry(
                        stringify!($top), "", concat!($($top_doc, "\n"),+), &self.$top, &defaults.$top,
                    ),)*
                    $($(self.entry(
                        concat!(stringify!($section), ".", stringify!($name)),
                        stringify!($section),
                        concat!($($doc, "\n"),+),
                        &self.$section.$name,
                        &defaults.$section.$name,
                    ),)*)*
                ]
            }

            /// Calls `read` with the path of each setting, and applies the values that it returns.
            fn set_each(
                &mut self,
                origin: Origin,
                mut read: impl FnMut(&'static str) -> Option<String>,
            ) -> Result<(), (&'static str, String)> {
                $(if let Some(text) = read(stringify!($top))
                    .filter(|text| !<$top_type as Setting>::is_unset(text))
                {
                    self.$top = <$top_type as Setting>::from_text(&text)
                        .map_err(|reason| (stringify!($top), reason))?;
                    self.origins.insert(stringify!($top), origin);
                })*
                $($({
                    const PATH: &str = concat!(stringify!($section), ".", stringify!($name));
                    if let Some(text) = read(PATH).filter(|text| !<$type as Setting>::is_unset(text)) {
                        self.$section.$name =
                            <$type as Setting>::from_text(&text).map_err(|reason| (PATH, reason))?;
                        self.origins.insert(PATH, origin);
                    }
                })*)*
                Ok(())
            }
        }
    };
}

settings! {
    top {
        /// When writes are acknowledged. `sync` acknowledges after an fsync, using group commit. `relaxed` acknowledges
        /// immediately and fsyncs every 100 ms; `relaxed:50ms` sets a different interval. With `relaxed`, a machine
        /// crash can lose the writes of the last interval, but a process crash loses nothing. Writes to STREAM tables
        /// do not wait for an fsync, unless they have a request id or produce a topic message.
        durability: DurabilitySetting = DurabilitySetting::default(),
    }
    /// The HTTP listener.
    server: ServerConfig {
        /// IP address or host name to listen on. On a non-loopback address, every request is
        /// [external](../operations/security.md#network).
        host: String = "127.0.0.1".to_owned(),
        /// Whether a reverse proxy on this machine forwards external requests to the server. If so, every request is
        /// external, even without a forwarding header.
        behind_proxy: bool = false,
        /// IP addresses or networks (such as `10.0.0.0/8`) of proxies whose `X-Forwarded-For` header is trusted, besides
        /// those on loopback addresses. A client behind any other proxy appears with that proxy's address.
        trusted_proxies: Proxies = Proxies::default(),
        /// Port to listen on; 0 picks a free port.
        port: u16 = 8080,
        /// Number of threads that serve requests; 0 means one per CPU.
        worker_threads: usize = 0,
        /// Maximum number of concurrent connections, including WebSockets and PostgreSQL connections. Some are
        /// [reserved](limits.md#totals-per-account) for health checks and administrators. The process's open file limit
        /// can lower this maximum.
        connections_max: usize = 20_000,
        /// Time limit for receiving a request's headers. Idle connections are also closed after this time, so keep it
        /// above your load balancer's idle timeout, which is commonly 60 s.
        header_timeout_ms: u64 = 75_000,
        /// Maximum size of a request's headers.
        header_bytes_max: usize = 32_768,
        /// Time limit for receiving a request body.
        body_timeout_ms: u64 = 30_000,
        /// How long a graceful shutdown waits for requests in flight. `docker stop` allows 10 s in total.
        drain_timeout_ms: u64 = 5_000,
    }
    /// [TLS](../operations/tls.md) for HTTP and WebSocket. Without `certificate_file`, the server speaks plain HTTP.
    tls: TlsConfig {
        /// PEM file with the server's certificate and its intermediate certificates. The file is reloaded when it
        /// changes.
        certificate_file: std::path::PathBuf = std::path::PathBuf::new(),
        /// PEM file with the certificate's unencrypted private key. If empty, the key is read from
        /// `tls.certificate_file`.
        key_file: std::path::PathBuf = std::path::PathBuf::new(),
        /// Time limit for a client to complete the handshake after it connects.
        handshake_timeout_ms: u64 = 10_000,
    }
    /// The listener for [PostgreSQL clients](../api/postgres-protocol.md). Set `listen` to turn it on.
    postgres: PostgresConfig {
        /// The `host:port` to listen on, such as `127.0.0.1:5432`. A non-loopback address needs a certificate or
        /// `postgres.allow_plaintext`.
        listen: String = String::new(),
        /// PEM file with a certificate for this listener. If empty, `tls.certificate_file` and `tls.key_file` apply.
        tls_cert: std::path::PathBuf = std::path::PathBuf::new(),
        /// PEM file with the unencrypted private key of `postgres.tls_cert`. If empty, the key is read from that file.
        tls_key: std::path::PathBuf = std::path::PathBuf::new(),
        /// Whether clients may connect without TLS, which sends their passwords unencrypted. A loopback listener without
        /// a certificate always allows that.
        allow_plaintext: bool = false,
        /// Time limit for a client to send its password after it connects.
        auth_timeout_ms: u64 = 3_000,
    }

    /// The location of the data.
    data: DataConfig {
        /// The data directory. It is created if it is missing. Only one server can use it at a time.
        dir: std::path::PathBuf = std::path::PathBuf::from("./data"),
        /// The directory for the temporary files of large sorts and aggregates. A relative path starts at the data
        /// directory. Each server needs its own, because it deletes the `*.spill` files there at startup.
        spill_dir: std::path::PathBuf = std::path::PathBuf::from("spill"),
    }
    /// The identity of this server.
    node: NodeConfig {
        /// A number from 0 to 1023. Give each server a different one to make `SNOWFLAKE_ID()` unique across servers.
        number: u16 = 0,
    }
    /// Membership in a cluster. Without `peers`, the server is a single node.
    cluster: ClusterConfig {
        /// The `host:port` of each node that forms the cluster, or of the nodes through which this node joins it. In
        /// the environment variable, separate them with commas.
        peers: PeerList = PeerList::default(),
        /// The `host:port` at which the other nodes reach this node. It cannot change after the node has joined.
        address: String = String::new(),
        /// The `host:port` on which this node listens for other nodes. If empty, it is the same as `cluster.address`.
        listen: String = String::new(),
        /// The URL at which clients reach this node, as `system.cluster` shows it. If empty, it consists of the host of
        /// `cluster.address` and `server.port`.
        api_address: String = String::new(),
        /// Secret from which all nodes derive their TLS key; at least 32 bytes. Anyone who knows it can join the
        /// cluster and read all data.
        secret: Option<Secret> = None,
        /// Interval of the leader's heartbeats. An election starts after 6 to 7 intervals without one. Keep it above
        /// the round-trip time between nodes, and use the same value on all nodes.
        heartbeat_ms: u64 = kalam_raft::ClusterOptions::default().heartbeat_ms,
        /// Maximum size of the applied Raft log that is kept for nodes that have fallen behind. A node that needs older
        /// entries gets a snapshot of the whole hot tier.
        log_bytes_max: u64 = kalam_raft::ClusterOptions::default().log_bytes_max,
        /// Number of user groups with which a new cluster is formed: 0, or a power of two up to 128. Use the same value on
        /// all nodes. It does not affect an existing cluster, which `CLUSTER SPLIT` splits.
        initial_groups: u16 = 0,
        /// The node's failure domain, such as an availability zone or a rack. Each Raft group is
        /// [spread over the zones](../operations/cluster.md#zones).
        zone: String = String::new(),
        /// Number of replicas of each user group: 3 or 5. The highest value of any node applies.
        replicas: usize = 3,
        /// How long a node is down before [other nodes take over](../operations/cluster.md#self-healing) its vote and its user
        /// groups. 0 disables this. The leader's value applies.
        replace_after_seconds: u64 = 600,
    }
    /// The hot tier (RocksDB) and the cold tier.
    storage: StorageConfig {
        /// Total size of the block, row, vector, segment and result [caches](../guides/performance.md#caches). It is divided
        /// among those whose size is not set. If unset, each cache has its own default, and together they take up to 1 GiB.
        cache_bytes: Option<u64> = None,
        /// Size of the RocksDB block cache. It also holds indexes and key filters, which take about 2 bytes per row.
        block_cache_bytes: usize = kalam_store::StoreOptions::default().block_cache_bytes,
        /// Size of the cache for hot and cold rows that queries have fetched through a key range or an index; 0 turns
        /// it off.
        row_cache_bytes: usize = kalam_store::StoreOptions::default().row_cache_bytes,
        /// Size of the cache for vector indexes; 0 turns it off. A row takes 32 bytes for every 64 dimensions, plus 28 bytes.
        vector_cache_bytes: usize = kalam_store::StoreOptions::default().vector_cache_bytes,
        /// Size of the buffer that holds rows in memory before RocksDB writes them to a file.
        write_buffer_bytes: usize = kalam_store::StoreOptions::default().write_buffer_bytes,
        /// Size of the cache for the footers, blocks and decoded pages of segments.
        segment_cache_bytes: usize = kalam_segment::FileOptions::default().cache_bytes,
        /// How long a segment file or an uploaded file is kept after it is replaced or deleted. A copy of `db` that is
        /// younger than this can still find all the files that it refers to. Files are deleted earlier if the disk
        /// reaches its reserve.
        keep_replaced_hours: u32 = kalam_engine::EngineOptions::default().keep_replaced_hours,
        /// Free disk space at which writes that add data are rejected, so that deletes and sign-ins keep working. If
        /// unset, it is 5% of the file system, between 64 and 256 MiB, and less on a file system under 128 MiB. See
        /// [disk space](../operations/server.md#disk-space).
        reserve_bytes: Option<u64> = None,
        /// Default [storage quota](../sql/users-and-permissions.md#storage-quotas) of an account; 0 means no limit. If unset, it
        /// is 10 GB, and at most 1/16 of the file system.
        user_quota_bytes: Option<u64> = None,
        /// Time limit for a request to a bucket, including retries. One second is added per 256 KB.
        bucket_timeout_ms: u64 = kalam_segment::FileOptions::default().bucket_timeout_ms,
        /// Whether a storage without CREDENTIALS may access its bucket with the machine's own cloud role.
        machine_credentials: bool = false,
        /// Key that encrypts storage credentials; at least 32 bytes. If unset, a random key is generated and stored in
        /// `storage-key` in the data directory.
        key: Option<Secret> = None,
    }
    /// Scheduled [backups](../operations/backups.md). Set `directory` or `storage` to turn them on. In a cluster, the leader creates them.
    backup: BackupConfig {
        /// The absolute path of the directory that receives the backups. It must be outside the data directory.
        directory: String = String::new(),
        /// The id of the storage that receives the backups.
        storage: String = String::new(),
        /// The time between two scheduled backups.
        interval_seconds: u64 = 86_400,
        /// The number of scheduled backups that are kept. Backups that `BACKUP DATABASE` creates are never deleted.
        keep: usize = 7,
        /// Whether commits are also shipped to the destination, for
        /// [point-in-time recovery](../operations/backups.md#point-in-time-recovery).
        continuous: bool = false,
        /// The time between two shipments of commits, at most 30,000. A lost disk costs the commits of this period.
        /// Each shipment with commits is one request to a bucket.
        shipping_interval_ms: u64 = 1_000,
    }
    /// Retention periods of data that the server deletes automatically.
    retention: RetentionConfig {
        /// How long the result of a write with a `request_id` is kept, so that retries are idempotent.
        request_hours: u32 = kalam_engine::EngineOptions::default().request_retention_hours,
        /// How long entries of `system.audit_log` are kept.
        audit_days: u32 = kalam_engine::EngineOptions::default().audit_retention_days,
        /// How long a dropped user's rows are kept. The user can be restored during this period.
        user_days: u32 = kalam_engine::EngineOptions::default().user_retention_days,
    }
    /// The files of [FILE columns](../sql/files.md).
    files: FilesConfig {
        /// Maximum size of an uploaded file. It can be at most 5 GiB.
        bytes_max: u64 = kalam_engine::EngineOptions::default().upload_bytes_max,
    }
    /// The zip files that `EXPORT USER DATA` writes to `exports` in the data directory.
    exports: ExportsConfig {
        /// How long an export can be downloaded before it is deleted.
        keep_seconds: u64 = 86_400,
        /// Maximum total size of one user's exports on this node. A new export replaces older ones if necessary.
        user_bytes_max: u64 = 2 << 30,
        /// Maximum total size of all exports on this node.
        bytes_max: u64 = 10 << 30,
    }
    /// Logging. The log goes to standard error and never contains SQL literals, tokens or passwords.
    log: LogConfig {
        /// The lowest level that is logged: `error`, `warn`, `info`, `debug` or `trace`.
        level: LogLevel = LogLevel::Info,
        /// `text` for human-readable lines, or `json` for structured logs.
        format: LogFormat = LogFormat::Text,
        /// Statements that take at least this long are logged as warnings, without their literals; 0 turns this off.
        slow_query_ms: u64 = kalam_executor::Limits::default().slow_query_ms,
    }
    /// The `root` account, which is created at the first start.
    root: RootConfig {
        /// Initial password of `root`, read only at the first start. If unset, a random password is generated, printed
        /// once on a terminal and stored in `root-credential` in the data directory.
        password: Option<Secret> = None,
    }
    /// The access and refresh tokens that the server issues.
    jwt: JwtConfig {
        /// Secret that signs tokens; at least 32 bytes. If unset, a random secret is generated and stored in
        /// `jwt-secret` in the data directory.
        secret: Option<Secret> = None,
        /// Lifetime of an access token.
        access_seconds: u64 = 3_600,
        /// Lifetime of a session that is not refreshed.
        refresh_seconds: u64 = 604_800,
    }
    /// Sign-in with tokens from OpenID Connect providers.
    oidc: OidcConfig {
        /// The trusted providers. Each has an `issuer`, an `audience` and the optional fields described in
        /// [authentication](../api/authentication.md#oidc-providers). In the environment variable, use a JSON array.
        providers: ProviderList = ProviderList::default(),
        /// How often a provider's signing keys are fetched. A key that the provider has withdrawn stays valid until the
        /// next fetch.
        keys_seconds: u64 = 600,
        /// Minimum time between two fetches from one provider. It applies after a failure and to tokens signed with an
        /// unknown key.
        refetch_ms: u64 = 5_000,
        /// Time limit for fetching a provider's keys.
        timeout_ms: u64 = 5_000,
    }
    /// [Self-service accounts](../guides/accounts.md). Use the same values on all nodes.
    accounts: AccountsConfig {
        /// Whether anyone can create an account with an email address. Signing up again resets the password. It needs `[mail]`.
        sign_up: bool = false,
        /// Whether anyone can create a guest account.
        guests: bool = false,
        /// Lets services [create accounts](../api/http.md#user-tokens) whose names start with this prefix, such as `app:`.
        service_sign_up_prefix: String = String::new(),
        /// Whether users can use the route `recover`, change their password and address, and delete their account.
        self_service: bool = false,
        /// URL of the web app that mailed links open, without a fragment.
        link_url: String = String::new(),
        /// Storage quota of each account that signed up by mail, instead of `storage.user_quota_bytes`; 0 means no limit. If
        /// unset, it is 100 MB, and at most 1/16 of the file system.
        quota_bytes: Option<u64> = None,
        /// Storage quota of each guest; 0 means no limit.
        guest_quota_bytes: u64 = 5_000_000,
        /// Replaces `limits.connections_per_user` for guests.
        guest_connections: usize = kalam_engine::live::AccountLimits::GUEST.connections,
        /// Replaces `limits.live_memory_per_user_bytes` for guests.
        guest_live_memory_bytes: usize = kalam_engine::live::AccountLimits::GUEST.live_memory_bytes,
        /// Replaces `limits.live_time_per_user_ms` for guests.
        guest_live_time_ms: usize = kalam_engine::live::AccountLimits::GUEST.live_time_ms,
        /// Replaces `limits.cpu_percent_per_user` for guests.
        guest_cpu_percent: usize = kalam_engine::live::AccountLimits::GUEST.cpu_percent,
        /// How long an idle guest stays signed in before it is purged. The time is at least `jwt.access_seconds`.
        guest_days: u16 = 30,
        /// Procedure that runs as the user at each sign-in, as `namespace.name`.
        on_sign_in: String = String::new(),
        /// Procedure that runs as the user before they delete their account, as `namespace.name`.
        on_delete: String = String::new(),
        /// Maximum number of guests, and of mails, that one IP address can request per hour and node; 0 means no limit.
        requests_per_ip_hour: u32 = 30,
        /// Maximum number of guests, and of mails, per hour and node; 0 means no limit.
        requests_per_hour: u32 = 1_000,
        /// Maximum number of mails to one address per route, hour and node; 0 means no limit.
        mails_per_address_hour: u32 = 3,
    }
    /// The delivery of [account mail](../guides/accounts.md#mail). Set either `smtp_url` or `directory`.
    mail: MailConfig {
        /// The SMTP server: `smtps://user:password@host`, or `smtp://user:password@host?tls=required` for STARTTLS.
        smtp_url: Option<Secret> = None,
        /// The sender, such as `Example <no-reply@example.com>`. SMTP needs it.
        from: String = String::new(),
        /// For development: a directory in which each mail is stored as a JSON file instead of being sent.
        directory: std::path::PathBuf = std::path::PathBuf::new(),
    }
    /// Cross-origin access from browsers.
    security: SecurityConfig {
        /// Origins of web apps that may send requests, such as `https://app.example.com`, or `http://localhost:*` for
        /// any port. While the server listens on a loopback address, all loopback origins are allowed too.
        allowed_origins: Origins = Origins::default(),
    }
    /// Live queries and statements over `/v1/ws`.
    websocket: WebsocketConfig {
        /// Time limit for a client to authenticate after it connects.
        auth_timeout_ms: u64 = kalam_engine::live::ConnOptions::default().auth_timeout_ms,
        /// Maximum size of a client message.
        message_bytes_max: usize = 1_048_576,
        /// Maximum size of a client message before authentication.
        unauthenticated_bytes_max: usize = 16_384,
        /// Maximum number of subscriptions per socket.
        subscriptions_max: usize = kalam_engine::live::ConnOptions::default().subscriptions_max,
        /// Maximum messages per second from one socket; 0 means no limit. It applies only to
        /// [external](../operations/security.md#network) requests.
        messages_per_second: u32 = 1_000,
        /// How long a client can be silent before the server pings it.
        ping_after_ms: u64 = kalam_engine::live::ConnOptions::default().ping_after_ms,
        /// How long a client can stay silent after a ping before the server closes the socket.
        ping_timeout_ms: u64 = kalam_engine::live::ConnOptions::default().ping_timeout_ms,
        /// How long an initial snapshot waits for the client to request the next batch. After that, the server releases
        /// the snapshot's resources and reads the rows again when the request arrives.
        load_timeout_ms: u64 = kalam_engine::live::ConnOptions::default().load_timeout_ms,
        /// Total memory for the changes above 64 kB that wait for subscribers. One socket can hold a quarter of it.
        large_changes_bytes: usize = kalam_engine::live::QueueLimits::default().large_bytes,
    }
    /// Request limits. Exceeding a limit is an error; results are never truncated.
    limits: LimitsConfig {
        /// Memory that the server can use. Default cache sizes and memory budgets are
        /// [lowered to fit it](limits.md#memory-defaults).
        /// If unset, it is the container's memory limit or the machine's memory, on Linux.
        memory_bytes: Option<u64> = None,
        /// Total [memory for requests](limits.md#request-memory): input buffers, parameters, syntax trees and prepared
        /// statements.
        request_memory_bytes: u64 = kalam_executor::Limits::default().request_memory_bytes,
        /// Maximum size of a request body, and of a message in the PostgreSQL protocol.
        body_bytes_max: usize = 10 * 1024 * 1024,
        /// Maximum size of a request's SQL text. Roles above `user` may also send PostgreSQL messages of this size.
        sql_bytes_max: usize = kalam_executor::Limits::default().sql_bytes_max,
        /// Maximum number of bytes that one statement can write.
        command_bytes_max: usize = kalam_executor::Limits::default().command_bytes_max,
        /// Time limit for a statement.
        statement_timeout_ms: u64 = kalam_executor::Limits::default().statement_timeout_ms,
        /// Time from BEGIN after which a transaction that spans requests is rolled back; at most 30 minutes.
        transaction_timeout_ms: u64 = kalam_executor::Limits::default().transaction_timeout_ms,
        /// Total memory for the open transactions that span requests.
        transaction_memory_bytes: u64 = kalam_executor::Limits::default().transaction_memory_bytes,
        /// The part of `transaction_memory_bytes` that the transactions of one user can take.
        transaction_memory_per_user_bytes: u64 = kalam_executor::Limits::default().transaction_memory_per_user_bytes,
        /// Maximum number of WebSockets and PostgreSQL connections of [one account](limits.md#totals-per-account) per node, and
        /// of its HTTP requests in flight; 0 means no limit.
        connections_per_user: usize = kalam_engine::live::AccountLimits::USER.connections,
        /// Memory for the subscriptions of one account per node, and as much again for its send queues; 0 means no limit.
        live_memory_per_user_bytes: usize = kalam_engine::live::AccountLimits::USER.live_memory_bytes,
        /// Time per second in which a node evaluates one account's live query filters on changes; 0 means no limit.
        live_time_per_user_ms: usize = kalam_engine::live::AccountLimits::USER.live_time_ms,
        /// Percentage of the cores for the [expensive work](limits.md#cpu-time) of one account with the role `user`, while other
        /// accounts are active; 0 means no limit, also for its large commits.
        cpu_percent_per_user: usize = kalam_engine::live::AccountLimits::USER.cpu_percent,
        /// Maximum number of rows in a result.
        result_rows_max: u64 = kalam_executor::Limits::default().result_rows_max,
        /// Maximum total size of a request's results.
        result_bytes_max: u64 = kalam_executor::Limits::default().result_bytes_max,
        /// Total memory for all concurrently running queries. When it is full, it is shared equally between users.
        query_memory_bytes: u64 = kalam_executor::Limits::default().query_memory_bytes,
        /// Total size of the temporary files of sorts and aggregates that do not fit in memory. One user can use at
        /// most half of it. With 0, such queries fail.
        spill_bytes_max: u64 = kalam_executor::Limits::default().spill_bytes_max,
        /// Total memory for responses that clients have not read yet.
        unsent_answers_bytes: u64 = kalam_executor::Limits::default().unsent_answers_bytes,
        /// Maximum number of [offline outboxes](../sdk/offline.md) that one account can start per hour and node. 0 means no limit.
        writers_per_hour: u32 = kalam_executor::Limits::default().writers_per_hour,
        /// Size of the cache of parsed statements.
        statement_cache_bytes: u64 = kalam_executor::Limits::default().statement_cache_bytes,
        /// Size of the cache of query plans.
        plan_cache_bytes: u64 = kalam_executor::Limits::default().plan_cache_bytes,
        /// Size of the cache of query results; 0 turns it off.
        result_cache_bytes: u64 = kalam_executor::Limits::default().result_cache_bytes,
        /// Maximum number of rows that a simple query reads on the fast path before it falls back to the query planner.
        /// With 0, all queries that the planner supports use it, except primary key lookups.
        direct_rows_max: usize = kalam_executor::Limits::default().direct_rows_max,
        /// Maximum statements per second per user; 0 means no limit. It applies only to
        /// [external](../operations/security.md#network) requests.
        statements_per_second: u32 = 10_000,
    }
    /// The Prometheus endpoint, `/metrics`.
    metrics: MetricsConfig {
        /// Bearer token for reading `/metrics`. An access token with the role `dba` or `system` also works. Every
        /// request needs one of them.
        token: Option<Secret> = None,
    }
}

impl Config {
    /// Returns the `host:port` to bind to, with an IPv6 address in brackets.
    #[must_use]
    pub fn listen_address(&self) -> String {
        let ServerConfig { host, port, .. } = &self.server;
        if host.contains(':') && !host.starts_with('[') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// Rejects values that parse but are out of range or inconsistent.
    pub fn check(&self) -> Result<(), ConfigError> {
        reject_if(
            self.server.host.is_empty(),
            "server.host",
            "must not be empty",
        )?;
        reject_if(
            self.server.connections_max == 0,
            "server.connections_max",
            "must be at least 1",
        )?;
        reject_if(
            self.server.header_timeout_ms == 0,
            "server.header_timeout_ms",
            "must be at least 1",
        )?;
        reject_if(
            self.server.body_timeout_ms == 0,
            "server.body_timeout_ms",
            "must be at least 1",
        )?;
        reject_if(
            self.server.header_bytes_max < 8_192,
            "server.header_bytes_max",
            "must be at least 8192",
        )?;
        self.check_tls()?;
        self.check_websocket()?;
        self.check_postgres()?;
        reject_if(
            !(1..=3_600_000).contains(&self.storage.bucket_timeout_ms),
            "storage.bucket_timeout_ms",
            "must be from 1 to 3600000",
        )?;
        reject_if(
            self.data.dir.as_os_str().is_empty(),
            "data.dir",
            "must not be empty",
        )?;
        reject_if(
            self.node.number >= 1_024,
            "node.number",
            "must be below 1024",
        )?;
        self.check_secrets()?;
        self.check_tokens()?;
        reject_if(
            self.exports.keep_seconds == 0,
            "exports.keep_seconds",
            "must be at least 1",
        )?;
        reject_if(
            !(1..=5 << 30).contains(&self.files.bytes_max),
            "files.bytes_max",
            "must be between 1 and 5368709120",
        )?;
        self.check_cluster()?;
        self.check_backup()?;
        self.check_accounts()?;
        self.check_memory()?;
        reject_if(
            self.limits.body_bytes_max == 0,
            "limits.body_bytes_max",
            "must be at least 1",
        )?;
        // A cluster keeps a replaced file of a bucket for at least an hour, whichever snapshots still read the file.
        reject_if(
            !(1..=1_800_000).contains(&self.limits.transaction_timeout_ms),
            "limits.transaction_timeout_ms",
            "must be between 1 and 1800000",
        )?;
        reject_if(
            self.limits.statement_timeout_ms == 0,
            "limits.statement_timeout_ms",
            "must be at least 1",
        )
    }
}

impl Config {
    fn check_secrets(&self) -> Result<(), ConfigError> {
        const SECRET_BYTES_MIN: usize = 32;
        for (secret, path) in [
            (&self.root.password, "root.password"),
            (&self.jwt.secret, "jwt.secret"),
            (&self.storage.key, "storage.key"),
            (&self.cluster.secret, "cluster.secret"),
            (&self.metrics.token, "metrics.token"),
            (&self.mail.smtp_url, "mail.smtp_url"),
        ] {
            reject_if(
                secret.as_ref().is_some_and(Secret::is_hidden),
                path,
                "`***` is the placeholder that `--print-config` shows, not a secret",
            )?;
        }
        let short = |secret: &Secret| secret.expose().len() < SECRET_BYTES_MIN;
        for (secret, path) in [
            (&self.jwt.secret, "jwt.secret"),
            (&self.storage.key, "storage.key"),
            (&self.cluster.secret, "cluster.secret"),
        ] {
            reject_if(
                secret.as_ref().is_some_and(short),
                path,
                "must be at least 32 bytes long",
            )?;
        }
        Ok(())
    }

    fn check_memory(&self) -> Result<(), ConfigError> {
        reject_if(
            self.limits
                .memory_bytes
                .is_some_and(|bytes| bytes < 64 << 20),
            "limits.memory_bytes",
            "must be at least 67108864",
        )?;
        reject_if(
            self.limits.request_memory_bytes < 1 << 20,
            "limits.request_memory_bytes",
            "must be at least 1048576",
        )
    }

    fn check_tokens(&self) -> Result<(), ConfigError> {
        reject_if(
            self.jwt.access_seconds == 0,
            "jwt.access_seconds",
            "must be at least 1",
        )?;
        reject_if(
            self.jwt.refresh_seconds < self.jwt.access_seconds,
            "jwt.refresh_seconds",
            "must not be less than jwt.access_seconds",
        )?;
        for (value, path) in [
            (self.oidc.keys_seconds, "oidc.keys_seconds"),
            (self.oidc.refetch_ms, "oidc.refetch_ms"),
            (self.oidc.timeout_ms, "oidc.timeout_ms"),
        ] {
            reject_if(value == 0, path, "must be at least 1")?;
        }
        Ok(())
    }

    fn check_postgres(&self) -> Result<(), ConfigError> {
        let settings = &self.postgres;
        let port = settings
            .listen
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse::<u16>().ok());
        reject_if(
            !settings.listen.is_empty() && port.is_none(),
            "postgres.listen",
            "must be `host:port`, such as 127.0.0.1:5432",
        )?;
        reject_if(
            settings.tls_cert.as_os_str().is_empty() && !settings.tls_key.as_os_str().is_empty(),
            "postgres.tls_cert",
            "must be set if postgres.tls_key is",
        )?;
        reject_if(
            settings.auth_timeout_ms == 0,
            "postgres.auth_timeout_ms",
            "must be at least 1",
        )
    }

    fn check_websocket(&self) -> Result<(), ConfigError> {
        /// An `authenticate` message with a token takes about 700 bytes.
        const BYTES_MIN: usize = 4_096;
        let settings = &self.websocket;
        for (milliseconds, path) in [
            (settings.auth_timeout_ms, "websocket.auth_timeout_ms"),
            (settings.ping_after_ms, "websocket.ping_after_ms"),
            (settings.ping_timeout_ms, "websocket.ping_timeout_ms"),
            (settings.load_timeout_ms, "websocket.load_timeout_ms"),
        ] {
            reject_if(milliseconds == 0, path, "must be at least 1")?;
        }
        for (bytes, path) in [
            (settings.message_bytes_max, "websocket.message_bytes_max"),
            (
                settings.unauthenticated_bytes_max,
                "websocket.unauthenticated_bytes_max",
            ),
        ] {
            reject_if(bytes < BYTES_MIN, path, "must be at least 4096")?;
        }
        reject_if(
            settings.unauthenticated_bytes_max > settings.message_bytes_max,
            "websocket.unauthenticated_bytes_max",
            "must not be more than websocket.message_bytes_max",
        )
    }
}

fn reject_if(is_invalid: bool, path: &'static str, reason: &str) -> Result<(), ConfigError> {
    if is_invalid {
        Err(ConfigError::Value {
            name: path.to_owned(),
            reason: reason.to_owned(),
        })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests;
