use super::*;

fn login(url: &str, user: &str) -> Login {
    Login {
        url: url.into(),
        user: user.into(),
        password: "saved".into(),
        ca_cert: None,
    }
}

fn server(port: u16) -> LocalServer {
    LocalServer {
        url: format!("http://127.0.0.1:{port}"),
        port,
        data_dir: "/nowhere".into(),
        pid: 1,
        certificate_file: None,
    }
}

fn check(connection: ConnectionArgs, defaults: &ConnectionDefaults, url: &str, identity: &str) {
    let target = resolve(&connection, defaults).unwrap();
    assert_eq!(target.url, url);
    assert_eq!(format!("{:?}", target.identity), identity);
}

#[test]
fn options_take_precedence_over_logins_and_logins_over_local_servers() {
    let mut defaults = ConnectionDefaults {
        servers: vec![server(9001)],
        ..ConnectionDefaults::default()
    };
    check(
        ConnectionArgs::default(),
        &ConnectionDefaults::default(),
        "http://127.0.0.1:8080",
        "Ask(root)",
    );
    check(
        ConnectionArgs::default(),
        &defaults,
        "http://127.0.0.1:9001",
        "Ask(root)",
    );
    defaults
        .logins
        .insert("default", login("https://db.example", "ann"));
    check(
        ConnectionArgs::default(),
        &defaults,
        "https://db.example",
        "Password(ann)",
    );
    let connection = ConnectionArgs {
        user: Some("bob".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "https://db.example", "Ask(bob)");
    let connection = ConnectionArgs {
        port: Some(9002),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://127.0.0.1:9002", "Ask(root)");
    let connection = ConnectionArgs {
        host: Some("::1".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://[::1]:8080", "Ask(root)");
    let connection = ConnectionArgs {
        url: Some("http://a:1/".into()),
        token: Some("t".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://a:1", "Token");
}

#[test]
fn login_is_found_by_name_or_url() {
    let mut defaults = ConnectionDefaults::default();
    defaults.logins.insert("work", login("http://w", "ann"));
    let connection = ConnectionArgs {
        instance: Some("work".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://w", "Password(ann)");
    let connection = ConnectionArgs {
        url: Some("http://w".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://w", "Password(ann)");
    let connection = ConnectionArgs {
        instance: Some("home".into()),
        ..ConnectionArgs::default()
    };
    assert!(matches!(
        resolve(&connection, &defaults),
        Err(Error::UnknownInstance { .. })
    ));
}

#[test]
fn default_port_is_preferred_among_several_servers() {
    let defaults = |ports: &[u16]| ConnectionDefaults {
        servers: ports.iter().map(|port| server(*port)).collect(),
        ..ConnectionDefaults::default()
    };
    check(
        ConnectionArgs::default(),
        &defaults(&[8080, 9001]),
        "http://127.0.0.1:8080",
        "Ask(root)",
    );
    let several = resolve(&ConnectionArgs::default(), &defaults(&[9001, 9002]));
    assert!(matches!(several, Err(Error::SeveralServers { .. })));
}

#[test]
fn root_password_is_read_from_a_local_server() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("root-credential"), "first\n").unwrap();
    let here = LocalServer {
        data_dir: directory.path().into(),
        ..server(8080)
    };
    let defaults = ConnectionDefaults {
        servers: vec![here],
        ..ConnectionDefaults::default()
    };
    check(
        ConnectionArgs::default(),
        &defaults,
        "http://127.0.0.1:8080",
        "Password(root)",
    );
    let connection = ConnectionArgs {
        host: Some("localhost".into()),
        ..ConnectionArgs::default()
    };
    check(
        connection,
        &defaults,
        "http://localhost:8080",
        "Password(root)",
    );
    let connection = ConnectionArgs {
        user: Some("ann".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://127.0.0.1:8080", "Ask(ann)");
    let connection = ConnectionArgs {
        host: Some("elsewhere".into()),
        ..ConnectionArgs::default()
    };
    check(connection, &defaults, "http://elsewhere:8080", "Ask(root)");
}

#[test]
fn credential_files_are_private() {
    use std::os::unix::fs::PermissionsExt as _;
    let directory = tempfile::tempdir().unwrap();
    let directories = UserDirectories {
        config: Some(directory.path().join("config")),
        cache: Some(directory.path().join("cache")),
        state: None,
    };
    let mut logins = Logins::default();
    logins.insert("a", login("http://a", "ann"));
    let path = logins.save(&directories).unwrap();
    assert_eq!(Logins::load(&directories).unwrap(), logins);
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    TokenCache::load(&directories).put("http://a", "ann", "one", "t1", &directories);
    assert_eq!(
        TokenCache::load(&directories).get("http://a", "ann", "one"),
        Some("t1")
    );
    assert_eq!(
        TokenCache::load(&directories).get("http://a", "ann", "two"),
        None
    );
    TokenCache::load(&directories).put("http://a", "ann", "two", "t2", &directories);
    assert_eq!(
        TokenCache::load(&directories).get("http://a", "ann", "one"),
        None
    );
    let mode = directory
        .path()
        .join("cache/tokens.json")
        .metadata()
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}

#[test]
fn a_saved_password_is_used_only_for_the_urls_that_it_was_saved_for() {
    let mut defaults = ConnectionDefaults::default();
    defaults
        .logins
        .insert("cluster", login("http://a,http://b", "ann"));
    for (given, url, identity) in [
        ("http://b/, http://a", "http://b,http://a", "Password(ann)"),
        ("http://b", "http://b", "Password(ann)"),
        ("http://a,http://c", "http://a,http://c", "Ask(root)"),
    ] {
        let connection = ConnectionArgs {
            url: Some(given.into()),
            ..ConnectionArgs::default()
        };
        check(connection, &defaults, url, identity);
    }
}
