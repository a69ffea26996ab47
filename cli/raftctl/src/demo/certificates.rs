//! The certificates of a demo with TLS. They are kept with its data.

use std::{ffi::OsString, path::PathBuf};

use raftlog_client::Credentials;
use raftlog_tls::ca::{Authority, Purpose};

use crate::cert::{self, CLIENTS, Folder, PEERS, shell};

/// The certificate of the test client, which users may use as well.
const CLIENT: &str = "client";

/// A folder with a certificate for each node, and for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Certificates(pub(super) PathBuf);

impl Certificates {
    /// Creates the files that are missing in the folder.
    pub(super) fn prepare(path: PathBuf, nodes: u16) -> Result<Self, String> {
        let certificates = Self(path);
        let folder = certificates.folder();
        let [peers, clients] = [PEERS, CLIENTS].map(|name| {
            if has(folder, name) {
                folder.authority(name)
            } else {
                folder.create_authority(name)
            }
        });
        let (peers, clients) = (peers?, clients?);
        let issue = |authority: &Authority, name: &str, hosts: &[String], purpose| {
            if has(folder, name) {
                return Ok(());
            }
            folder.issue(authority, name, hosts, purpose)
        };
        for number in 1..=nodes {
            let name = node(number);
            issue(&peers, &name, &cert::names(&name, &[]), Purpose::Member)?;
        }
        issue(&clients, CLIENT, &[], Purpose::Client)?;
        Ok(certificates)
    }

    /// Only files that belong to no complete pair are replaced.
    fn folder(&self) -> Folder<'_> {
        Folder {
            path: &self.0,
            replaces: true,
        }
    }

    /// The flags of a node and its replicator.
    pub(super) fn flags_of_member(&self, number: u16) -> Vec<OsString> {
        let (folder, name) = (self.folder(), node(number));
        vec![
            "--tls-cert".into(),
            folder.certificate(&name).into(),
            "--tls-key".into(),
            folder.key(&name).into(),
            "--tls-ca".into(),
            folder.certificate(PEERS).into(),
            "--client-ca".into(),
            folder.certificate(CLIENTS).into(),
            "--tls-peers".into(),
            "require".into(),
            "--tls-clients".into(),
            "require".into(),
        ]
    }

    /// The flags of clients.
    pub(super) fn flags_of_client(&self) -> Vec<OsString> {
        let folder = self.folder();
        vec![
            "--cacert".into(),
            folder.certificate(PEERS).into(),
            "--cert".into(),
            folder.certificate(CLIENT).into(),
            "--key".into(),
            folder.key(CLIENT).into(),
        ]
    }

    /// The credentials of clients in this process.
    pub(super) fn of_client(&self) -> Credentials {
        let folder = self.folder();
        Credentials::default()
            .with_authorities(folder.certificate(PEERS))
            .with_certificate(folder.certificate(CLIENT), folder.key(CLIENT))
    }

    /// The flags of clients, as words of a shell command.
    pub(super) fn words_of_client(&self) -> String {
        let flags = self.flags_of_client();
        let words: Vec<String> = flags.iter().map(|flag| shell(flag.as_ref())).collect();
        words.join(" ")
    }
}

fn has(folder: Folder<'_>, name: &str) -> bool {
    folder.certificate(name).exists() && folder.key(name).exists()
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
        Certificates::prepare(path.clone(), 1).unwrap();
        let before = [read("peer-ca.key"), read("node1.crt")];
        fs::remove_file(path.join("client.crt")).unwrap();
        Certificates::prepare(path.clone(), 2).unwrap();
        assert_eq!(before, [read("peer-ca.key"), read("node1.crt")]);
        for name in ["node1", "node2", "client"] {
            let [certificate, key] = ["crt", "key"].map(|end| path.join(format!("{name}.{end}")));
            raftlog_tls::key_pair(&certificate, &key).unwrap();
        }
    }
}
