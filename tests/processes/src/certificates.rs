//! CAs and certificates in files, for processes that a test starts.

use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};
use raftlog_tls::{TlsClient, ca_certificates, key_pair};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

/// A directory with a CA for members, another for clients, and a certificate for all members.
pub struct TestCertificates {
    directory: PathBuf,
    /// The host names and addresses of the members.
    names: Vec<String>,
    peers: CertificateAuthority,
    clients: CertificateAuthority,
}

impl TestCertificates {
    /// Creates them in a new directory, for members on this host.
    ///
    /// # Panics
    /// When they cannot be created.
    pub fn create(directory: &Path) -> Self {
        Self::for_members(directory, ["127.0.0.1", "localhost"].map(str::to_owned).to_vec())
    }

    /// Creates them in a new directory, for members with these host names and addresses.
    ///
    /// # Panics
    /// When they cannot be created.
    pub fn for_members(directory: &Path, names: Vec<String>) -> Self {
        fs::create_dir_all(directory).expect("a new directory");
        let now = SystemTime::now();
        let [peers, clients] =
            ["peers", "clients"].map(|name| CertificateAuthority::create(name, now).expect("a CA"));
        let certificates = Self {
            directory: directory.to_owned(),
            names,
            peers,
            clients,
        };
        certificates.write("peer-ca.crt", &certificates.peers.pair().certificate);
        certificates.write("client-ca.crt", &certificates.clients.pair().certificate);
        certificates.issue_for_members();
        certificates
    }

    /// Replaces the certificate of the members.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn issue_for_members(&self) {
        self.issue_for_members_at(SystemTime::now());
    }

    /// Replaces the certificate of the members by a certificate that was issued at this time.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn issue_for_members_at(&self, at: SystemTime) {
        let pair = self
            .peers
            .issue("members", &self.names, CertificatePurpose::Member, at);
        let pair = pair.expect("a certificate");
        // Processes reload both files, possibly between the two writes.
        self.write("peer.crt", &pair.certificate);
        self.write("peer.key", &pair.key);
    }

    /// Replaces the CA of the members. Both are trusted until [`TestCertificates::trust_only_new_ca`].
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn replace_authority(&mut self) {
        let new = CertificateAuthority::create("peers", SystemTime::now()).expect("a CA");
        let both = [&new, &self.peers].map(|ca| ca.pair().certificate.clone());
        self.write("peer-ca.crt", &both.concat());
        self.peers = new;
    }

    /// Ends the trust in earlier CAs of the members.
    pub fn trust_only_new_ca(&self) {
        self.write("peer-ca.crt", &self.peers.pair().certificate);
    }

    /// The flags by which nodes and replicators find the files.
    pub fn flags(&self) -> Vec<String> {
        let files = [
            ("--tls-cert", "peer.crt"),
            ("--tls-key", "peer.key"),
            ("--tls-ca", "peer-ca.crt"),
            ("--client-ca", "client-ca.crt"),
        ];
        let flags = files.map(|(flag, file)| [flag.to_owned(), self.path(file).display().to_string()]);
        flags.concat()
    }

    /// The path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Replaces a file whole.
    ///
    /// # Panics
    /// When it cannot be written.
    pub fn write(&self, name: &str, text: &str) {
        let new = self.path("new");
        fs::write(&new, text).expect("a new file");
        fs::rename(new, self.path(name)).expect("the file is replaced");
    }

    /// A client with a certificate of the client CA, created at that time.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn client(&self, name: &str, at: SystemTime) -> TlsClient {
        self.client_of(&self.clients, CertificatePurpose::Client, name, &[], at)
    }

    /// A client with a certificate of the client CA that also has a DNS name.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn client_with_dns_name(&self, name: &str, dns_name: &str) -> TlsClient {
        self.client_of(
            &self.clients,
            CertificatePurpose::Client,
            name,
            &[dns_name.to_owned()],
            SystemTime::now(),
        )
    }

    /// A client with a certificate of a member.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn member(&self) -> TlsClient {
        self.client_of(
            &self.peers,
            CertificatePurpose::Member,
            "member",
            &[],
            SystemTime::now(),
        )
    }

    /// A client with a certificate of an untrusted CA.
    ///
    /// # Panics
    /// When it cannot be created.
    pub fn untrusted_client(&self) -> TlsClient {
        let ca = CertificateAuthority::create("strangers", SystemTime::now()).expect("a CA");
        self.client_of(
            &ca,
            CertificatePurpose::Client,
            "stranger",
            &[],
            SystemTime::now(),
        )
    }

    /// A client without a certificate.
    ///
    /// # Panics
    /// When the CA cannot be read.
    pub fn anonymous(&self) -> TlsClient {
        let trusted = ca_certificates(&self.path("peer-ca.crt")).expect("the peer CA");
        TlsClient::new(&trusted, None).expect("settings of a client")
    }

    fn client_of(
        &self,
        ca: &CertificateAuthority,
        purpose: CertificatePurpose,
        name: &str,
        dns_names: &[String],
        at: SystemTime,
    ) -> TlsClient {
        let pair = ca.issue(name, dns_names, purpose, at).expect("a certificate");
        let [certificate, key] = ["crt", "key"].map(|kind| format!("client-{name}.{kind}"));
        self.write(&certificate, &pair.certificate);
        self.write(&key, &pair.key);
        let own = key_pair(&self.path(&certificate), &self.path(&key)).expect("the pair that was written");
        let trusted = ca_certificates(&self.path("peer-ca.crt")).expect("the peer CA");
        TlsClient::new(&trusted, Some(Arc::new(own))).expect("settings of a client")
    }
}
