//! The certificate and key files: the forms in which they are saved, their errors, and reloading them.

use std::collections::BTreeMap;

use kalam_link::Client;

use super::{CERTIFICATE_FILE, Certificates, KEY_FILE, failure, root};
use crate::harness::{ClusterProcess, TestNode, eventually, server_command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_are_accepted_in_their_usual_forms() {
    let files = Certificates::new();
    files.run(
        "openssl genrsa -traditional -out rsa.key 2048
         openssl ecparam -genkey -name secp384r1 -out sec1.key
         openssl ecparam -genkey -name secp521r1 -out p521.key
         openssl genpkey -algorithm ed25519 -out ed25519.key",
    );
    for name in ["rsa", "sec1", "p521", "ed25519"] {
        files.issue_for_key(name, "127.0.0.1", 30);
    }
    let issuer = files.read("issuer.crt");
    let from_windows = |text: String| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let reversed_with_key = files.read("sec1.key") + &issuer + &files.read("sec1.leaf");
    let without_newline = files.read("ed25519.leaf").trim_end().to_owned() + &issuer;
    for (chain, key) in [
        (
            from_windows(files.read("rsa.crt")),
            Some(from_windows(files.read("rsa.key"))),
        ),
        (reversed_with_key, None),
        (files.read("p521.crt"), Some(files.read("p521.key"))),
        (
            without_newline.replace('\n', "\n    "),
            Some(files.read("ed25519.key")),
        ),
    ] {
        files.write("chain.pem", &chain);
        files.write("key.pem", key.as_deref().unwrap_or_default());
        let key_file = key.map(|_| files.path("key.pem")).unwrap_or_default();
        let chain_file = files.path("chain.pem");
        let settings = [
            (CERTIFICATE_FILE, chain_file.as_str()),
            (KEY_FILE, key_file.as_str()),
        ];
        let node = TestNode::start_with(&settings).await;
        let client =
            root(&node.url().replace("http:", "https:")).ca_certificates(files.read("ca.crt"));
        assert_eq!(failure(client).await, None, "{chain}");
        node.stop().await;
    }
}

#[test]
fn unusable_files_stop_the_start_with_their_name_and_the_reason() {
    let files = Certificates::new();
    files.issue("a", "127.0.0.1", 30);
    files.run(
        "openssl pkey -in a.key -aes256 -passout pass:secret -out pkcs8.key
         openssl ec -in a.key -aes256 -passout pass:secret -out sec1.key
         openssl ecparam -genkey -name secp256k1 -out k1.key
         openssl x509 -in a.leaf -outform der -out a.der
         sed '$d' a.crt >half.crt",
    );
    for (chain, key, expected) in [
        (
            "",
            "a.key",
            "tls.certificate_file is not valid: must be set",
        ),
        (
            "none.crt",
            "a.key",
            "tls.certificate_file none.crt: No such file",
        ),
        ("a.key", "a.crt", "a.key: it contains no certificate"),
        (
            "a.der",
            "a.key",
            "a.der: it contains no certificate in PEM format",
        ),
        ("half.crt", "a.key", "half.crt: it is truncated"),
        ("a.crt", "", "a.crt: it contains no private key"),
        (
            "a.crt",
            "ca.key",
            "tls.key_file ca.key: the key does not belong to any certificate in a.crt",
        ),
        ("a.crt", "pkcs8.key", "pkcs8.key: the key is encrypted"),
        ("a.crt", "sec1.key", "sec1.key: the key is encrypted"),
        (
            "a.crt",
            "k1.key",
            "k1.key: the key is damaged or of an unsupported type",
        ),
    ] {
        for argument in ["--check-config", "--port=0"] {
            let output = server_command(files.path("").as_ref())
                .arg(argument)
                .envs([(CERTIFICATE_FILE, chain), (KEY_FILE, key)])
                .current_dir(files.path(""))
                .output()
                .unwrap();
            let errors = String::from_utf8(output.stderr).unwrap();
            assert!(
                !output.status.success() && errors.contains(expected),
                "{expected}: {errors}"
            );
        }
    }
    assert!(!std::fs::exists(files.path("data")).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn changed_files_are_reloaded_and_broken_ones_are_ignored() {
    let files = Certificates::new();
    let mut server = ClusterProcess::new("", &[], &[]);
    let ip = server.http_address.split_once(':').unwrap().0;
    // The last certificate expires after 2049, which X.509 encodes differently.
    for (name, days) in [
        ("first", 30),
        ("second", 60),
        ("expired", -1),
        ("third", 40_000),
    ] {
        files.issue(name, ip, days);
        files.run(&format!(
            "mkdir {name}; cp -p {name}.crt {name}/tls.crt; cp -p {name}.key {name}/tls.key; touch -t 202001010000 {name}/*"
        ));
    }
    // Kubernetes mounts a Secret in this way, and updates it by replacing the link `..data`.
    files.run("ln -s first ..data; ln -s ..data/tls.crt ..data/tls.key .");
    let swap_to = |name: &str| {
        std::os::unix::fs::symlink(name, files.path("..data_tmp")).unwrap();
        std::fs::rename(files.path("..data_tmp"), files.path("..data")).unwrap();
    };
    server.settings = BTreeMap::from([
        (CERTIFICATE_FILE.to_owned(), files.path("tls.crt")),
        (KEY_FILE.to_owned(), files.path("tls.key")),
        (
            "KALAMDB_METRICS_TOKEN".to_owned(),
            "metrics-token-of-tests".to_owned(),
        ),
    ]);
    server.spawn(&[]);
    let url = format!("https://{}", server.http_address);
    let serves = async |name: &str| {
        let client =
            Client::builder(url.as_str()).pinned_certificates(files.read(&format!("{name}.leaf")));
        failure(client).await.is_none().then_some(())
    };
    let expect_certificate = async |name: &str, days: i64| {
        eventually(name, async || serves(name).await).await;
        let response = files
            .http_client()
            .get(format!("{url}/metrics"))
            .bearer_auth("metrics-token-of-tests")
            .send()
            .await
            .unwrap();
        let metrics = response.text().await.unwrap();
        let (_, expiry) = metrics
            .split_once("\nkalamdb_tls_certificate_expiry_timestamp_seconds ")
            .unwrap();
        let expiry: i64 = expiry.lines().next().unwrap().parse().unwrap();
        assert_eq!(
            (expiry - chrono::Utc::now().timestamp() + 43_200) / 86_400,
            days
        );
    };
    let expect_warning = async |reason: &str| {
        eventually(reason, async || server.log().contains(reason).then_some(())).await;
        assert_eq!(serves("second").await, Some(()), "{reason}");
    };

    expect_certificate("first", 30).await;
    let connecting = root(&url)
        .pinned_certificates(files.read("first.leaf"))
        .connect();
    let connected = connecting.await.unwrap();
    swap_to("second");
    expect_certificate("second", 60).await;
    swap_to("expired");
    expect_warning("the certificate expired at").await;
    files.run("sed '$d' third.crt >tls.crt");
    expect_warning("it is truncated").await;
    files.run("cat third.crt >tls.crt");
    expect_warning("the key does not belong").await;
    files.run("cat third.key >tls.key");
    expect_certificate("third", 40_000).await;
    // This client would reject the new certificate, so its WebSocket has stayed open.
    connected
        .query_over_socket("SHOW NAMESPACES", &[])
        .await
        .unwrap();
}
