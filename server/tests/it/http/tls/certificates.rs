//! Creates certificates and keys with `openssl`, as an operator would.

use std::process::Command;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tempfile::TempDir;

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

/// A directory with a root CA in `ca.crt`, and the intermediate CA that issues the certificates in `issuer.crt`.
pub struct Certificates {
    dir: TempDir,
}

impl Certificates {
    pub fn new() -> Self {
        let files = Self {
            dir: tempfile::tempdir().unwrap(),
        };
        files.run(&format!(
            "openssl req -x509 {NEW_KEY} -subj /CN=root -keyout ca.key -out ca.crt
             openssl req -x509 {NEW_KEY} -subj /CN=issuer -CA ca.crt -CAkey ca.key -keyout issuer.key -out issuer.crt"
        ));
        files
    }

    /// Creates `NAME.key`, the certificate `NAME.leaf` for an IP address, and the chain `NAME.crt`.
    pub fn issue(&self, name: &str, ip: &str, days: i32) {
        self.run(&format!(
            "openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out {name}.key"
        ));
        self.issue_for_key(name, ip, days);
    }

    /// Issues a certificate for the existing `NAME.key`. With negative `days`, the certificate has expired.
    pub fn issue_for_key(&self, name: &str, ip: &str, days: i32) {
        // Unlike `openssl x509`, `openssl ca` accepts dates in the past.
        let end = chrono::Utc::now() + chrono::TimeDelta::days(days.into());
        let end = end.format("%Y%m%d%H%M%SZ");
        self.run(&format!(
            "printf '[ca]\\ndefault_ca=c\\n[c]\\ndatabase=index\\nserial=serial\\npolicy=p\\n[p]\\nCN=supplied\\n' >ca.cnf
             echo subjectAltName=IP:{ip} >names; : >index
             openssl req -new -key {name}.key -subj /CN={name} -out request
             openssl ca -batch -config ca.cnf -cert issuer.crt -keyfile issuer.key -md sha256 -rand_serial -outdir . \\
                 -startdate 200101000000Z -enddate {end} -extfile names -in request -out {name}.leaf
             cat {name}.leaf issuer.crt >{name}.crt"
        ));
    }

    /// Creates `NAME.key` and the self-signed certificate `NAME.crt`.
    pub fn self_sign(&self, name: &str, ip: &str) {
        self.run(&format!(
            "openssl req -x509 {NEW_KEY} -subj /CN={name} -addext subjectAltName=IP:{ip} -keyout {name}.key -out {name}.crt"
        ));
    }

    /// Runs a shell script in the directory.
    pub fn run(&self, script: &str) {
        let mut command = Command::new("sh");
        let output = command
            .args(["-ec", script])
            .current_dir(self.dir.path())
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    pub fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    /// Returns an HTTP client that trusts only the root CA.
    pub fn http_client(&self) -> reqwest::Client {
        let mut roots = rustls::RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_file(self.path("ca.crt")).unwrap())
            .unwrap();
        let tls = kalam_tls::trust_roots(roots).with_no_client_auth();
        reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .build()
            .unwrap()
    }
}
