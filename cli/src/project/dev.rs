//! `kalam dev`: runs a project's server, web app and worker, applies its migrations as they change, and prints its mail.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, SystemTime};

use kalam_cli_common::color::Color;
use kalam_cli_common::find_binary::find_binary;
use kalam_cli_common::stop_signal::stop_signal;
use kalam_link::Client;
use serde::Deserialize;

use super::check_definitions::check_definitions;
use super::npm_packages::install_npm_packages;
use super::process_group::ProcessGroup;
use super::python_packages::install_python_packages;
use super::worker::Worker;
use super::{
    CONFIG, MANIFEST, MIGRATIONS, ProjectError, local_database, mailbox, print, read_json, seed,
    service_key,
};
use crate::codegen::{self, BigInts, Language, Timestamps, TypeScript, Values};
use crate::connection::{ConnectionArgs, connect};
use crate::error::Error;
use crate::format_error::print_error;
use crate::migrate::{self, Notices};

const HOST: &str = "127.0.0.1";
const ROOT_CREDENTIAL: &str = "root-credential";
/// The directory next to the data directory in which the server stores mail.
const MAIL: &str = "mail";
const LOCK: &str = ".kalam/lock";
const APP_API_KEY: &str = "kalam-dev-app";
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Run the web app in the current directory with a local server
#[derive(clap::Args, Clone, Debug)]
pub struct Args {
    /// Port of the web app; 0 picks a free port
    #[arg(long, default_value_t = 5173, value_name = "PORT")]
    app_port: u16,
    /// Port of the server; 0 picks a free port
    #[arg(long, default_value_t = 8080, value_name = "PORT")]
    server_port: u16,
    /// Delete the project's local database first
    #[arg(long)]
    reset: bool,
    /// Apply the migrations to a temporary database, generate the types, and exit
    #[arg(long, conflicts_with_all = ["app_port", "server_port", "reset"])]
    check: bool,
}

/// The part of `package.json` that configures this command.
#[derive(Deserialize)]
struct Manifest {
    kalam: Settings,
    #[serde(default)]
    scripts: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// The file of each namespace's generated types.
    types: BTreeMap<String, PathBuf>,
    /// The file for the types of the project's SQL strings. Their default namespace is the first of `types`, alphabetically.
    statements: Option<PathBuf>,
    /// The client option of this name, which the generated types must match. So are the next two.
    timestamps: Option<Timestamps>,
    bigint: Option<BigInts>,
    values: Option<Values>,
    /// The service account as which the script `worker` runs.
    worker: Option<String>,
    /// The service account whose API key the script `dev` receives, for the routes of the web app.
    service: Option<String>,
}

/// Root's connection to the project's server.
struct LocalDatabase {
    client: Client,
    connection: ConnectionArgs,
    data: PathBuf,
}

pub async fn run(args: &Args, color: Color) -> Result<ExitCode, Error> {
    check_files()?;
    let mut stop = Box::pin(stop_signal().map_err(Error::Terminal)?);
    if args.check {
        return tokio::select! {
            checked = check(color) => checked.map(|()| ExitCode::SUCCESS),
            () = &mut stop => Err(Error::Interrupted),
        };
    }
    let _lock = lock_project()?;
    let npm = find_binary("npm").ok_or(ProjectError::NoNpm)?;
    // Mailed links contain the web app's port, so it is reserved before the server starts.
    let (reservation, app_port) = reserve(args.app_port, "--app-port")?;
    reserve(args.server_port, "--server-port")?;
    let manifest = read_manifest()?;
    // Next.js reports a loopback address to its routes as `localhost`, so a sign-in's redirects and cookies work only there.
    let app_host = match manifest.kalam.service {
        Some(_) => "localhost",
        None => HOST,
    };
    let app_url = format!("http://{app_host}:{app_port}/");
    let data = local_database::prepare().await?;
    let mail = data.with_file_name(MAIL);
    fs::create_dir_all(&mail).map_err(Error::writing(&mail))?;
    // The first run applies migrations that the user has not written, such as those of a template.
    let notices = if data.exists() {
        Notices::Show
    } else {
        Notices::Hide
    };
    let start = async {
        install_npm_packages(&npm).await?;
        if manifest.kalam.worker.is_some() {
            install_python_packages().await?;
        }
        if args.reset && data.exists() {
            fs::remove_dir_all(&data).map_err(Error::writing(&data))?;
        }
        start_server(&data, args.server_port, &app_url, ("warn", print)).await
    };
    let (mut server, url) = tokio::select! {
        started = start => started?,
        () = &mut stop => return Err(Error::Interrupted),
    };
    let database = connect_as_root(&data, &url).await?;
    let mut attempted = Sources::read();
    tokio::select! {
        () = update_or_report(&database, Some(notices), color) => {}
        () = &mut stop => return Err(Error::Interrupted),
    }
    print(&format!(
        "\nWeb app:  {app_url}\nAdmin UI: {url}/ui (the password of root is in {})\n\
         Mail appears here instead of being sent. Press Ctrl-C to stop.",
        data.join(ROOT_CREDENTIAL).display()
    ));
    drop(reservation);
    let mut worker = match &manifest.kalam.worker {
        Some(account) => Some(Worker::new(&npm, &database.client, account).await?),
        None => None,
    };
    let mut command = app_command(&npm, &manifest, app_port, &url);
    if let Some(account) = &manifest.kalam.service {
        command.envs(service_key::create(&database.client, account, APP_API_KEY).await?);
    }
    let mut app = ProcessGroup::spawn("npm run dev", &mut command)?;

    let mut previous = attempted.clone();
    while tokio::time::timeout(POLL_INTERVAL, &mut stop)
        .await
        .is_err()
    {
        server.check_running()?;
        app.check_running()?;
        worker.as_mut().map_or(Ok(()), Worker::poll)?;
        mailbox::drain(&mail)?;
        let sources = Sources::read();
        // Two equal reads show that an editor has finished writing.
        if sources != attempted && sources == previous {
            let notices = (sources.schema != attempted.schema).then_some(Notices::Show);
            attempted = previous;
            tokio::select! {
                () = update_or_report(&database, notices, color) => {}
                () = &mut stop => break,
            }
            let accounts = |kalam: &Settings| (kalam.worker.clone(), kalam.service.clone());
            if notices.is_some()
                && read_manifest()
                    .is_ok_and(|now| accounts(&now.kalam) != accounts(&manifest.kalam))
            {
                print(
                    "Restart `kalam dev` to apply the change to `kalam.worker` or `kalam.service`.",
                );
            }
        }
        previous = sources;
    }
    Ok(ExitCode::SUCCESS)
}

/// Leaves the local database alone, so it can run beside `kalam dev`, and the migrations stay editable.
async fn check(color: Color) -> Result<(), Error> {
    let directory = tempfile::tempdir().map_err(Error::writing(&std::env::temp_dir()))?;
    let data = directory.path().join("data");
    let (_server, url) = start_server(&data, 0, "http://localhost/", ("error", |_| ())).await?;
    let database = connect_as_root(&data, &url).await?;
    update(&database, Some(Notices::Hide), color).await?;
    check_definitions(&database.client).await
}

fn check_files() -> Result<(), Error> {
    for file in [MANIFEST, CONFIG, MIGRATIONS] {
        if !Path::new(file).exists() {
            return Err(ProjectError::NoProject { file }.into());
        }
    }
    check_served_secrets()?;
    read_manifest().map(drop)
}

/// Vite serves every file of the project that its configuration does not deny. The templates deny all TOML files.
fn check_served_secrets() -> Result<(), ProjectError> {
    const SECRETS: [(&str, &str); 6] = [
        ("cluster", "secret"),
        ("jwt", "secret"),
        ("mail", "smtp_url"),
        ("metrics", "token"),
        ("root", "password"),
        ("storage", "key"),
    ];
    let read = |name: &str| fs::read_to_string(name).unwrap_or_default();
    let configs = ["ts", "js", "mts", "mjs"].map(|end| read(&format!("vite.config.{end}")));
    if !read(MANIFEST).contains("\"vite\"") || configs.concat().contains("toml") {
        return Ok(());
    }
    // The server reports a malformed file.
    let settings: toml::Table = toml::from_str(&read(CONFIG)).unwrap_or_default();
    for (section, key) in SECRETS {
        let value = settings.get(section).and_then(|own| own.get(key)?.as_str());
        if value.is_some_and(|value| section != "mail" || value.contains('@')) {
            return Err(ProjectError::ServedSecret { section, key });
        }
    }
    Ok(())
}

/// Keeps a second `kalam dev` from deleting a running server's data.
fn lock_project() -> Result<File, Error> {
    let path = Path::new(LOCK);
    let lock = fs::create_dir_all(".kalam").and_then(|()| File::create(path));
    let lock = lock.map_err(Error::writing(path))?;
    match lock.try_lock() {
        Ok(()) => Ok(lock),
        Err(TryLockError::WouldBlock) => Err(ProjectError::AlreadyRunning.into()),
        Err(TryLockError::Error(error)) => Err(Error::writing(path)(error)),
    }
}

fn read_manifest() -> Result<Manifest, Error> {
    read_json(Path::new(MANIFEST))
}

fn reserve(port: u16, option: &'static str) -> Result<(TcpListener, u16), ProjectError> {
    let failed = |source| ProjectError::Port {
        port,
        option,
        source,
    };
    let listener = TcpListener::bind((HOST, port)).map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    Ok((listener, address.port()))
}

/// Returns the server and its URL once it is ready. `print` gets its earlier output.
async fn start_server(
    data: &Path,
    port: u16,
    app_url: &str,
    (log_level, print): (&str, fn(&str)),
) -> Result<(ProcessGroup, String), Error> {
    let mut command = Command::new(find_binary("kalamdb-server").ok_or(ProjectError::NoServer)?);
    let log_level = std::env::var_os("KALAMDB_LOG_LEVEL").unwrap_or_else(|| log_level.into());
    command
        .args(["--config", CONFIG, "--host", HOST])
        .args(["--port", &port.to_string(), "--data-dir"])
        .arg(data)
        .env("KALAMDB_ACCOUNTS_LINK_URL", app_url)
        .env("KALAMDB_MAIL_DIRECTORY", data.with_file_name(MAIL))
        .env("KALAMDB_LOG_LEVEL", log_level)
        // Production can use the same file, and a local database must stay out of its backups and its cluster.
        .env("KALAMDB_BACKUP_DIRECTORY", "")
        .env("KALAMDB_BACKUP_STORAGE", "")
        .env("KALAMDB_BACKUP_CONTINUOUS", "false")
        .env("KALAMDB_CLUSTER_PEERS", "")
        .env_remove("KALAMDB_MAIL_SMTP_URL")
        .env_remove("KALAMDB_ROOT_PASSWORD")
        .stdout(Stdio::piped());
    seed::mark_if_new(data)?;
    let mut server = ProcessGroup::spawn("kalamdb-server", &mut command)?;
    let url = server.wait_until_ready(print).await?;
    Ok((server, url))
}

/// Ignores `KALAM_URL` and the other connection variables, which could select a production server.
async fn connect_as_root(data: &Path, url: &str) -> Result<LocalDatabase, Error> {
    let path = data.join(ROOT_CREDENTIAL);
    let password = fs::read_to_string(&path).ok();
    let is_stored = password.is_some();
    let connection = ConnectionArgs {
        url: Some(url.to_owned()),
        user: Some("root".to_owned()),
        password: password.map(|text| text.trim().to_owned()),
        is_untimed: true,
        ..ConnectionArgs::default()
    };
    let sign_in = async {
        let client = connect(&connection).await?;
        // A cached token skips the sign-in request, so only a statement reveals a changed password.
        client.query("SHOW NAMESPACES", &[]).await?;
        Ok::<_, Error>(client)
    };
    let signed_in = sign_in.await;
    match signed_in {
        Err(Error::Link(kalam_link::Error::SignIn { status: 401, .. })) if is_stored => {
            Err(ProjectError::OutdatedCredential { path }.into())
        }
        result => Ok(LocalDatabase {
            client: result?,
            connection,
            data: data.to_owned(),
        }),
    }
}

fn app_command(npm: &Path, manifest: &Manifest, port: u16, server_url: &str) -> Command {
    let mut command = Command::new(npm);
    command
        .args(["run", "--silent", "dev"])
        .env("PORT", port.to_string())
        .env("VITE_KALAM_URL", server_url)
        .env("EXPO_PUBLIC_KALAM_URL", server_url)
        .env("NEXT_PUBLIC_KALAM_URL", server_url);
    let script = manifest.scripts.get("dev").map_or("", String::as_str);
    // By default, Next.js listens on all interfaces, and serves its development scripts only to `localhost`.
    if matches!(
        script,
        "next" | "next dev" | "next dev --turbopack" | "next dev --webpack"
    ) {
        command.args(["--", "--hostname", HOST]);
    }
    // Unlike Next.js, Expo and Vite ignore PORT.
    if script == "expo start" {
        command.args(["--", "--port", &port.to_string()]);
    }
    if script == "vite" {
        command.args([
            "--",
            "--host",
            HOST,
            "--port",
            &port.to_string(),
            "--strictPort",
        ]);
    }
    command
}

/// The state of the files that the schema and the generated types depend on. An update reports those that are unreadable.
#[derive(Clone, PartialEq)]
struct Sources {
    schema: BTreeMap<PathBuf, Option<Vec<u8>>>,
    /// The modification time of each file that can have SQL strings.
    code: BTreeMap<PathBuf, Option<SystemTime>>,
}

impl Sources {
    fn read() -> Self {
        let entries = fs::read_dir(MIGRATIONS).into_iter().flatten().flatten();
        let schema = entries
            .filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'))
            .map(|entry| entry.path())
            .chain([MANIFEST.into()])
            .map(|path| (path.clone(), fs::read(path).ok()));
        let mut code = BTreeMap::new();
        if let Ok(Manifest { kalam, .. }) = read_manifest()
            && let Some(statements) = &kalam.statements
        {
            for path in codegen::source_paths(Path::new(".")).unwrap_or_default() {
                if !kalam
                    .types
                    .values()
                    .chain([statements])
                    .any(|out| *out == path)
                {
                    let modified = fs::metadata(&path).and_then(|file| file.modified());
                    code.insert(path, modified.ok());
                }
            }
        }
        let schema = schema.collect();
        Self { schema, code }
    }
}

/// Generates the types. With `notices`, it applies the migrations and the seed file first.
async fn update(
    database: &LocalDatabase,
    notices: Option<Notices>,
    color: Color,
) -> Result<(), Error> {
    let client = &database.client;
    if let Some(notices) = notices {
        migrate::apply_written(client, Path::new(MIGRATIONS), notices, color).await?;
        seed::load_if_new(&database.data, &database.connection, color).await?;
    }
    let Settings {
        types,
        mut statements,
        timestamps,
        bigint,
        values,
        ..
    } = read_manifest()?.kalam;
    for (namespace, out) in types {
        let paths = std::iter::once(&out).chain(&statements);
        let paths = Vec::from_iter(paths.map(|path| path.display().to_string()));
        let message = format!("Generated the types in {}.", paths.join(" and "));
        let language = Language::Ts(TypeScript {
            namespace,
            out: Some(out),
            statements: statements.take(),
            check: false,
            timestamps,
            bigint,
            values,
        });
        codegen::run(codegen::Args { language }, client).await?;
        if notices.is_some() {
            print(&message);
        }
    }
    Ok(())
}

/// Only prints an error, so that the user can correct the file.
async fn update_or_report(database: &LocalDatabase, notices: Option<Notices>, color: Color) {
    if let Err(error) = update(database, notices, color).await {
        print_error(&error, color);
        if !matches!(
            error.downcast_ref(),
            Some(codegen::Error::InvalidSql { .. })
        ) && !matches!(error.downcast_ref(), Some(ProjectError::Seed))
        {
            print(
                "Save a correction to try again. `kalam dev --reset` starts from an empty database.",
            );
        }
    }
}
