//! The URLs, environment variables and files that libpq reads.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use super::{Source, assert_reports};
use crate::harness::postgres_server::{PostgresServer, ROOT};
use crate::harness::{TestNode, eventually};

/// Returns a source with TLS and the role `reader`, its address, and the directory of its certificate.
async fn start_source() -> (Source, SocketAddr, tempfile::TempDir) {
    let address: SocketAddr = kalam_testkit::unused_address().parse().unwrap();
    // This creates a version 1 certificate, which is that of the server, the client and their authority.
    let script = "openssl req -new -newkey rsa:2048 -nodes -keyout key -subj /CN=root -out csr
        openssl x509 -req -in csr -signkey key -out crt; cat crt key";
    let dir = tempfile::tempdir().unwrap();
    let pem = Command::new("sh")
        .args(["-ec", script])
        .current_dir(&dir)
        .output()
        .unwrap();
    let mut server = PostgresServer::spawn_with_tls(address, str::from_utf8(&pem.stdout).unwrap());
    let client = server.connect(ROOT).await;
    let source = Source { server, client };
    source.run("CREATE ROLE reader LOGIN PASSWORD 'a:b'").await;
    (source, address, dir)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn variables_password_files_and_client_certificates_work_as_in_psql() {
    let (source, address, dir) = start_source().await;
    let node = TestNode::start().await;
    let passwords = format!("other:*:*:*:wrong\n{address}:*:reader:a\\:b\n");
    for (name, mode) in [("passwords", 0o600), ("public", 0o644)] {
        fs::write(dir.path().join(name), &passwords).unwrap();
        fs::set_permissions(dir.path().join(name), Permissions::from_mode(mode)).unwrap();
    }
    let import = async |variables: &str| {
        let mut command = source
            .command_for(&node, &format!("postgres://{}/postgres", address.ip()))
            .await;
        command
            .current_dir(&dir)
            .env("PGPORT", address.port().to_string());
        command.envs([("PGUSER", "reader"), ("PGPASSFILE", "passwords")]);
        command.envs(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let output = command.output().await.unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    for (variables, expected) in [
        ("PGCHANNELBINDING=require", "imported 0 tables"),
        ("PGPASSFILE=public", "password missing"),
        ("PGSSLMODE=verify-full", "invalid peer certificate"),
        ("PGSSLMODE=disable", "no encryption"),
        ("PGSSLMODE=verify", "invalid value for option `sslmode`"),
        ("PGSSLROOTCERT=key", "cannot read the PEM file key"),
    ] {
        assert_reports(&import(variables).await, [expected]);
    }
    fs::write(
        source.directory().join("data/pg_hba.conf"),
        "hostssl all all all cert",
    )
    .unwrap();
    for (setting, variables, expected) in [
        (
            "ssl_ca_file = 'server.crt'",
            "PGUSER=root",
            "requires a valid client certificate",
        ),
        (
            "ssl_max_protocol_version = 'TLSv1.2'",
            "PGUSER=root PGSSLCERT=crt PGSSLKEY=key",
            "imported 0 tables",
        ),
    ] {
        source.run(&format!("ALTER SYSTEM SET {setting}")).await;
        source.run("SELECT pg_reload_conf()").await;
        eventually(expected, async || {
            import(variables).await.contains(expected).then_some(())
        })
        .await;
    }
    // KalamDB's listener stands for a source without TLS.
    let url = format!("postgres://{ROOT}@{}/kalamdb", node.postgres_address());
    let mut command = source.command_for(&node, &url).await;
    let output = command
        .env("PGSSLMODE", "verify-full")
        .output()
        .await
        .unwrap();
    assert_reports(
        str::from_utf8(&output.stderr).unwrap(),
        ["server does not support TLS"],
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_url_can_have_an_unescaped_password_and_the_additions_of_an_orm() {
    let ((source, address, _), node) = (start_source().await, TestNode::start().await);
    for (password, url) in [
        ("a?b=c#", "postgres://reader:a?b=c#@HOST/postgres"),
        ("a/b@c", "postgresql://reader:a/b@c@HOST?dbname=postgres"),
        ("a@b", "postgres://HOST/postgres?user=reader&password=a@b"),
        ("/?", "postgresql+psycopg://reader:%2F%3F@HOST/postgres"),
        ("a", "postgres://reader:a@HOST/postgres?schema=public"),
    ] {
        let change = format!("ALTER ROLE reader PASSWORD '{password}'");
        source.run(&change).await;
        let url = url.replace("HOST", &address.to_string());
        let mut command = source.command_for(&node, &url).await;
        let output = command.output().await.unwrap();
        assert!(output.status.success(), "{url}: {output:?}");
    }
}
