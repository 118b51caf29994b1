use std::io::Write as _;
use std::path::PathBuf;

use super::generate_reference::reference;
use super::*;

fn load(file: &str, environment: &[(&str, &str)]) -> Result<Config, ConfigError> {
    let mut path = tempfile::NamedTempFile::new().unwrap();
    path.write_all(file.as_bytes()).unwrap();
    let find = |name: &str| {
        environment
            .iter()
            .find(|(known, _)| *known == name)
            .map(|(_, value)| (*value).to_owned())
    };
    Config::load(Some(path.path()), find, &Overrides::default())
}

fn failure(file: &str, environment: &[(&str, &str)]) -> String {
    load(file, environment).unwrap_err().to_string()
}

#[test]
fn later_sources_take_precedence() {
    let config = load(
        "durability = 'relaxed'\n[server]\nport = 1\nhost = '::1'\n",
        &[
            ("KALAMDB_SERVER_PORT", "2"),
            ("KALAMDB_DURABILITY", "relaxed:50ms"),
        ],
    )
    .unwrap();
    assert_eq!(config.server.port, 2);
    assert_eq!(config.listen_address(), "[::1]:2");
    assert_eq!(
        config.durability,
        DurabilitySetting::Relaxed { window_ms: 50 }
    );
    let origin = |path| {
        config
            .entries()
            .into_iter()
            .find(|entry| entry.path == path)
            .unwrap()
            .origin
    };
    assert_eq!(origin("server.port"), Origin::Environment);
    assert_eq!(origin("server.host"), Origin::File);
    assert_eq!(origin("data.dir"), Origin::Default);

    let overrides = Overrides {
        port: Some(3),
        ..Overrides::default()
    };
    let config = Config::load(None, |_| None, &overrides).unwrap();
    assert_eq!(config.server.port, 3);
}

#[test]
fn the_released_environment_variables_exist() {
    let variables: Vec<String> = Config::default()
        .entries()
        .iter()
        .map(Entry::variable)
        .collect();
    for name in [
        "KALAMDB_SERVER_HOST",
        "KALAMDB_SERVER_PORT",
        "KALAMDB_DATA_DIR",
        "KALAMDB_ROOT_PASSWORD",
        "KALAMDB_JWT_SECRET",
        "KALAMDB_DURABILITY",
        "KALAMDB_LOG_LEVEL",
        "KALAMDB_LOG_FORMAT",
    ] {
        assert!(variables.contains(&name.to_owned()), "{name}");
    }
}

#[test]
fn errors_name_the_invalid_setting() {
    assert!(failure("[server]\nprot = 1\n", &[]).contains("prot"));
    assert!(failure("[sever]\n", &[]).contains("sever"));
    assert!(failure("[server]\nport = 'x'\n", &[]).contains("port"));
    assert!(failure("durability = 'fast'\n", &[]).contains("durability"));
    assert!(failure("", &[("KALAMDB_SERVER_PORT", "70000")]).contains("KALAMDB_SERVER_PORT"));
    assert!(failure("[jwt]\nsecret = 'short'\n", &[]).contains("jwt.secret"));
    assert!(failure("[node]\nnumber = 1024\n", &[]).contains("node.number"));
    assert!(failure("[log]\nlevel = 'loud'\n", &[]).contains("loud"));
    assert!(failure("[security]\nallowed_origins = ['*']\n", &[]).contains("origin"));
    for (line, name) in [
        ("ping_after_ms = 0", "websocket.ping_after_ms"),
        ("message_bytes_max = 4095", "websocket.message_bytes_max"),
        (
            "message_bytes_max = 16383",
            "websocket.unauthenticated_bytes_max",
        ),
    ] {
        assert!(failure(&format!("[websocket]\n{line}\n"), &[]).contains(name));
    }
    let missing = Config::load(
        Some(&PathBuf::from("/nowhere/x.toml")),
        |_| None,
        &Overrides::default(),
    );
    assert!(missing.unwrap_err().to_string().contains("/nowhere/x.toml"));
}

#[test]
fn printed_configuration_reads_back_and_hides_secrets() {
    let secret = "0123456789abcdef0123456789abcdef";
    let config = load(
        "[security]\nallowed_origins = ['https://a.example']\n",
        &[("KALAMDB_JWT_SECRET", secret)],
    );
    let config = config.unwrap();
    let printed = config.to_toml();
    assert!(!printed.contains(secret) && !format!("{config:?}").contains(secret));
    assert!(printed.contains("secret = \"***\"  # environment"));
    let again = load(&printed.replace("\"***\"", &format!("\"{secret}\"")), &[]).unwrap();
    assert_eq!(
        again.to_toml().replace("# file", ""),
        printed
            .replace("# file", "")
            .replace("# environment", "")
            .replace("# default", "")
    );
}

#[test]
fn file_errors_do_not_reveal_secrets() {
    for (file, line, name) in [
        ("[jwt]\nsecert = 'hunter2-hunter2'\n", "line 2", "`secert`"),
        ("[jwt]\n\nsecret = hunter2-hunter2\n", "line 3", ""),
        ("[jwt]\nsecret = 'hunter2-hunter2\n", "line 2", ""),
        ("[root]\npassword = 20241231\n", "line 2", "`root.password`"),
        ("jwt = 'hunter2, expected hunter2'\n", "line 1", "`jwt`"),
    ] {
        let message = failure(file, &[]);
        assert!(
            message.contains(line) && message.contains(name),
            "{message}"
        );
        assert!(
            !message.contains("hunter2") && !message.contains("20241231"),
            "{message}"
        );
    }
}

#[test]
fn an_empty_variable_does_not_override_a_secret_from_the_file() {
    let secret = "0123456789abcdef0123456789abcdef";
    let secret_of = |file: &str| {
        let config = load(file, &[("KALAMDB_JWT_SECRET", "")]).unwrap();
        config.jwt.secret
    };
    let file = format!("[jwt]\nsecret = '{secret}'\n");
    assert_eq!(secret_of(&file), Some(Secret::new(secret)));
    assert_eq!(secret_of(""), None);
}

#[test]
fn origins_are_normalized_to_the_form_browsers_send() {
    let written = [
        "https://App.example:443",
        "http://a.example:80",
        "http://b.example:443",
    ];
    let origins = Origins::new(written.map(str::to_owned).into()).unwrap();
    for sent in [
        "https://app.example",
        "http://a.example",
        "http://b.example:443",
    ] {
        assert!(origins.contains(sent), "{sent}");
    }
    assert!(!origins.contains("http://b.example"));
}

#[test]
fn the_redaction_placeholder_is_rejected_as_a_secret() {
    for (section, key) in [
        ("root", "password"),
        ("jwt", "secret"),
        ("metrics", "token"),
    ] {
        let message = failure(&format!("[{section}]\n{key} = '***'\n"), &[]);
        assert!(
            message.contains(&format!("{section}.{key}")) && message.contains("`***`"),
            "{message}"
        );
    }
}

#[test]
fn relaxed_durability_parses_its_interval() {
    assert_eq!(
        "relaxed".parse(),
        Ok(DurabilitySetting::Relaxed { window_ms: 100 })
    );
    for wrong in [
        "",
        "async",
        "relaxed:",
        "relaxed:5",
        "relaxed:0ms",
        "relaxed:-1ms",
        "relaxed:60001ms",
    ] {
        assert!(wrong.parse::<DurabilitySetting>().is_err(), "{wrong}");
    }
}

#[test]
fn config_reference_is_up_to_date() {
    let path = PathBuf::from(
        std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets CARGO_MANIFEST_DIR"),
    )
    .join("../../../../docs/reference/config.md");
    if std::env::var_os("KALAMDB_UPDATE_REFERENCE").is_some() {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, reference()).unwrap();
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(written, reference(), "run with KALAMDB_UPDATE_REFERENCE=1");
}

#[test]
fn the_defaults_suit_load_balancers_and_docker() {
    let server = Config::default().server;
    assert!(server.header_timeout_ms >= 75_000 && server.drain_timeout_ms <= 8_000);
}

const CLUSTER: &str = "[cluster]\npeers = ['a:1', 'b:1']\naddress = 'a:1'\nsecret = 'hunter2-hunter2-hunter2-hunter2-2'\n";

#[test]
fn peers_are_compared_without_order_case_or_spaces() {
    assert!(!Config::default().is_cluster_member());
    let config = load(CLUSTER, &[]).unwrap();
    assert!(config.is_cluster_member());
    let reordered = load(CLUSTER, &[("KALAMDB_CLUSTER_PEERS", "B:1, a:01")]).unwrap();
    assert_eq!(reordered.cluster.peers, config.cluster.peers);
    assert!(!config.to_toml().contains("hunter2"));
}

#[test]
fn partial_cluster_settings_name_the_missing_one() {
    for missing in ["peers", "address", "secret"] {
        let lines = CLUSTER.lines().filter(|line| !line.starts_with(missing));
        let message = failure(&Vec::from_iter(lines).join("\n"), &[]);
        let rest = message.split_once(&format!("cluster.{missing}"));
        assert!(
            rest.is_some_and(|(_, rest)| rest.contains("must be set")),
            "{message}"
        );
    }
}

#[test]
fn settings_that_a_member_cannot_use_are_rejected() {
    for (variable, value, expected) in [
        (
            "KALAMDB_DURABILITY",
            "relaxed",
            "must be `sync` in a cluster",
        ),
        ("KALAMDB_NODE_NUMBER", "7", "node.number"),
        ("KALAMDB_CLUSTER_SECRET", "short", "cluster.secret"),
        (
            "KALAMDB_CLUSTER_PEERS",
            "a:1,b",
            "`b` is not a host and a port",
        ),
        (
            "KALAMDB_CLUSTER_PEERS",
            "http://a:1",
            "not a host and a port",
        ),
        ("KALAMDB_CLUSTER_ADDRESS", "a:0", "cluster.address"),
        ("KALAMDB_CLUSTER_ADDRESS", "0.0.0.0:1", "wildcard address"),
        ("KALAMDB_CLUSTER_LISTEN", "9188", "cluster.listen"),
        (
            "KALAMDB_CLUSTER_API_ADDRESS",
            "a:8080",
            "cluster.api_address",
        ),
        ("KALAMDB_CLUSTER_HEARTBEAT_MS", "0", "cluster.heartbeat_ms"),
    ] {
        let message = failure(CLUSTER, &[(variable, value)]);
        assert!(message.contains(expected), "{variable}: {message}");
    }
}
