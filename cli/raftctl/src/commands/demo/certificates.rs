//! The certificates of a demo with TLS. They are kept with its data.

use std::{ffi::OsString, path::PathBuf};

use raftlog_client::Credentials;
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose};

use crate::settings::certificates::{CLIENT_CA, CertificateDirectory, PEER_CA, names, shell_quote};

/// The certificate of the test client, which users may use as well.
const CLIENT: &str = "client";

/// A directory with a certificate for each node, and for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct DemoCertificates(pub(super) PathBuf);

impl DemoCertificates {
    /// Creates the files that are missing in the directory.
    pub(super) fn prepare(path: PathBuf, nodes: u16) -> anyhow::Result<Self> {
        let certificates = Self(path);
        let directory = certificates.directory();
        let [peers, clients] = [PEER_CA, CLIENT_CA].map(|name| {
            if has(directory, name) {
                directory.open_ca(name)
            } else {
                directory.create_ca(name)
            }
        });
        let peers = peers?;
        let clients = clients?;
        let issue = |ca: &CertificateAuthority, name: &str, hosts: &[String], purpose| {
            if has(directory, name) {
                return Ok(());
            }
            directory.issue(ca, name, None, hosts, purpose)
        };
        for number in 1..=nodes {
            let name = node(number);
            issue(&peers, &name, &names(&name, &[]), CertificatePurpose::Member)?;
        }
        issue(&clients, CLIENT, &[], CertificatePurpose::Client)?;
        Ok(certificates)
    }

    /// The directory, with the permission to replace files. Only files that belong to no complete pair are written.
    fn directory(&self) -> CertificateDirectory<'_> {
        CertificateDirectory {
            path: &self.0,
            replaces: true,
        }
    }

    /// The flags of a node and its replicator.
    pub(super) fn flags_of_member(&self, number: u16) -> Vec<OsString> {
        let directory = self.directory();
        let name = node(number);
        vec![
            "--tls-cert".into(),
            directory.certificate(&name).into(),
            "--tls-key".into(),
            directory.key(&name).into(),
            "--tls-ca".into(),
            directory.certificate(PEER_CA).into(),
            "--client-ca".into(),
            directory.certificate(CLIENT_CA).into(),
            "--tls-peers".into(),
            "require".into(),
            "--tls-clients".into(),
            "require".into(),
        ]
    }

    /// The flags of clients.
    pub(super) fn flags_of_client(&self) -> Vec<OsString> {
        let directory = self.directory();
        vec![
            "--cacert".into(),
            directory.certificate(PEER_CA).into(),
            "--cert".into(),
            directory.certificate(CLIENT).into(),
            "--key".into(),
            directory.key(CLIENT).into(),
        ]
    }

    /// The credentials of clients in this process.
    pub(super) fn client_credentials(&self) -> Credentials {
        let directory = self.directory();
        Credentials::default()
            .with_authorities(directory.certificate(PEER_CA))
            .with_certificate(directory.certificate(CLIENT), directory.key(CLIENT))
    }

    /// The flags of clients, as words of a shell command.
    pub(super) fn client_shell_flags(&self) -> String {
        let flags = self.flags_of_client();
        let words: Vec<String> = flags.iter().map(|flag| shell_quote(flag.as_ref())).collect();
        words.join(" ")
    }
}

fn has(directory: CertificateDirectory<'_>, name: &str) -> bool {
    directory.certificate(name).exists() && directory.key(name).exists()
}

fn node(number: u16) -> String {
    format!("node{number}")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_missing_certificates_are_created() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join("tls");
        let read = |name: &str| fs::read_to_string(path.join(name)).unwrap();
        DemoCertificates::prepare(path.clone(), 1).unwrap();
        let before = [read("peer-ca.key"), read("node1.crt")];
        fs::remove_file(path.join("client.crt")).unwrap();
        DemoCertificates::prepare(path.clone(), 2).unwrap();
        assert_eq!(before, [read("peer-ca.key"), read("node1.crt")]);
        for name in ["node1", "node2", "client"] {
            let [certificate, key] = ["crt", "key"].map(|end| path.join(format!("{name}.{end}")));
            raftlog_tls::key_pair(&certificate, &key).unwrap();
        }
    }
}
