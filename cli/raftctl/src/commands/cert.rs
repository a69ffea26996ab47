//! `cert`: creates certificates for clusters that are run by hand.

use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, Subcommand};
use raftlog_tls::ca::CertificatePurpose;
use serde::Serialize;

use crate::{
    settings::{
        certificates::{CLIENT_CA, CertificateDirectory, PEER_CA, names, shell_quote},
        flags::file_name,
    },
    terminal::{
        failure::CliError,
        output::{BufferedStdout, OutputFormat},
    },
};

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum CertCommand {
    /// Create the certificate authorities (CAs)
    Ca {
        /// Names of the CAs, and of their files NAME.crt and NAME.key
        #[arg(value_name = "NAME", default_values = [PEER_CA, CLIENT_CA], value_parser = file_name)]
        names: Vec<String>,
        #[command(flatten)]
        files: CertFileFlags,
    },
    /// Create a certificate
    Issue {
        /// Name in the certificate, which access rules call `commonName`, and of the files NAME.crt and NAME.key
        #[arg(value_name = "NAME", value_parser = file_name)]
        name: String,
        /// Further names in the certificate: host names, IP addresses or URIs. Those of members and servers also contain NAME and
        /// localhost
        #[arg(value_name = "HOST")]
        hosts: Vec<String>,
        #[command(flatten)]
        purpose: CertPurposeFlags,
        /// Name of the CA [default: client-ca for a client, otherwise peer-ca]
        #[arg(long, value_name = "NAME", value_parser = file_name)]
        ca: Option<String>,
        #[command(flatten)]
        files: CertFileFlags,
    },
}

#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
pub(crate) struct CertPurposeFlags {
    /// For a node and its replicator, which may do everything in the cluster
    #[arg(long)]
    member: bool,
    /// For a server, if clients should not see the certificate of the member
    #[arg(long)]
    server: bool,
    /// For a client; the default
    #[arg(long)]
    client: bool,
}

impl CertPurposeFlags {
    fn get(self) -> CertificatePurpose {
        match self {
            Self { member: true, .. } => CertificatePurpose::Member,
            Self { server: true, .. } => CertificatePurpose::Server,
            Self { .. } => CertificatePurpose::Client,
        }
    }
}

/// Where certificates are written.
#[derive(Clone, Debug, Args)]
pub(crate) struct CertFileFlags {
    /// Directory of all files
    #[arg(long = "folder", value_name = "DIRECTORY", default_value = ".")]
    directory: PathBuf,
    /// Replace existing files
    #[arg(long)]
    force: bool,
}

impl CertFileFlags {
    fn directory(&self) -> CertificateDirectory<'_> {
        CertificateDirectory {
            path: &self.directory,
            replaces: self.force,
        }
    }
}

/// A certificate in the output.
#[derive(Serialize)]
struct CreatedCertificateView {
    name: String,
    certificate: String,
    key: String,
}

impl CreatedCertificateView {
    fn new(directory: CertificateDirectory<'_>, name: &str) -> Self {
        Self {
            name: name.to_owned(),
            certificate: directory.certificate(name).display().to_string(),
            key: directory.key(name).display().to_string(),
        }
    }
}

pub(crate) fn run(format: OutputFormat, command: &CertCommand) -> Result<(), CliError> {
    let (created, next) = match command {
        CertCommand::Ca { names, files } => {
            let directory = files.directory();
            for name in names {
                directory.create_ca(name).map_err(CliError::failed)?;
            }
            let created = names
                .iter()
                .map(|name| CreatedCertificateView::new(directory, name));
            let next = "keep the keys secret; next, for every node: raftctl cert issue --member NAME HOST...";
            (created.collect(), next.to_owned())
        }
        CertCommand::Issue {
            purpose,
            name,
            hosts,
            ca,
            files,
        } => {
            let directory = files.directory();
            let purpose = purpose.get();
            let ca = ca.as_deref().unwrap_or(match purpose {
                CertificatePurpose::Member | CertificatePurpose::Server => PEER_CA,
                CertificatePurpose::Client => CLIENT_CA,
            });
            issue(directory, purpose, name, hosts, ca).map_err(CliError::failed)?;
            (
                vec![CreatedCertificateView::new(directory, name)],
                next_step(directory, purpose, ca, name),
            )
        }
    };
    print(format, &created, &next)
}

fn issue(
    directory: CertificateDirectory<'_>,
    purpose: CertificatePurpose,
    name: &str,
    hosts: &[String],
    ca: &str,
) -> anyhow::Result<()> {
    if purpose == CertificatePurpose::Client && ca == PEER_CA {
        bail!(
            "a client with a certificate of {PEER_CA} would be a member of the cluster, which may do everything: use --ca {CLIENT_CA}, or \
             --member for a node"
        );
    }
    let ca = directory.open_ca(ca)?;
    let hosts = match purpose {
        CertificatePurpose::Member | CertificatePurpose::Server => names(name, hosts),
        CertificatePurpose::Client => hosts.to_vec(),
    };
    directory.issue(&ca, name, &hosts, purpose)
}

fn next_step(
    directory: CertificateDirectory<'_>,
    purpose: CertificatePurpose,
    ca: &str,
    name: &str,
) -> String {
    let certificate = shell_quote(&directory.certificate(name));
    let key = shell_quote(&directory.key(name));
    let peers = if purpose == CertificatePurpose::Client {
        PEER_CA
    } else {
        ca
    };
    let [peers, clients] = [peers, CLIENT_CA].map(|ca| shell_quote(&directory.certificate(ca)));
    match purpose {
        CertificatePurpose::Member => format!(
            "start raft-node and raft-replicator with: --tls-cert {certificate} --tls-key {key} --tls-ca {peers} --client-ca {clients} \
             --tls-peers require --tls-clients require"
        ),
        CertificatePurpose::Server => {
            format!(
                "start raft-node and raft-replicator with: --serving-cert {certificate} --serving-key {key}"
            )
        }
        CertificatePurpose::Client => {
            format!("use it with: raftctl --cacert {peers} --cert {certificate} --key {key} status")
        }
    }
}

fn print(format: OutputFormat, created: &Vec<CreatedCertificateView>, next: &str) -> Result<(), CliError> {
    let lines =
        |line: fn(&CreatedCertificateView) -> String| created.iter().map(line).collect::<Vec<_>>().join("\n");
    let table = || {
        let files = lines(|created| format!("created {} and {}", created.certificate, created.key));
        format!("{files}\n{next}")
    };
    BufferedStdout::stdout().result(format, created, table, || {
        lines(|created| created.certificate.clone())
    })
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use raftlog_tls::{ca_certificates, key_pair};

    use super::*;

    #[test]
    fn certificates_are_created_once_and_keys_are_private() {
        let path = tempfile::tempdir().unwrap();
        let directory = CertificateDirectory {
            path: path.path(),
            replaces: false,
        };
        let error = issue(directory, CertificatePurpose::Member, "node1", &[], PEER_CA).unwrap_err();
        assert!(error.to_string().contains("raftctl cert ca"), "{error}");
        for name in [PEER_CA, CLIENT_CA] {
            directory.create_ca(name).unwrap();
        }
        for (purpose, name, ca) in [
            (CertificatePurpose::Member, "node1", PEER_CA),
            (CertificatePurpose::Server, "demo", PEER_CA),
            (CertificatePurpose::Client, "ops", CLIENT_CA),
        ] {
            issue(directory, purpose, name, &["a.example".to_owned()], ca).unwrap();
            key_pair(&directory.certificate(name), &directory.key(name)).unwrap();
            let mode = fs::metadata(directory.key(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
            let before = fs::read(directory.key(name)).unwrap();
            let error = issue(directory, purpose, name, &[], ca).unwrap_err();
            assert!(error.to_string().contains("--force"), "{error}");
            assert_eq!(fs::read(directory.key(name)).unwrap(), before);
            let forced = CertificateDirectory {
                replaces: true,
                ..directory
            };
            issue(forced, purpose, name, &[], ca).unwrap();
            assert_ne!(fs::read(directory.key(name)).unwrap(), before);
        }
        let error = issue(directory, CertificatePurpose::Client, "shop", &[], PEER_CA).unwrap_err();
        assert!(error.to_string().contains("would be a member"), "{error}");
        let member = ca_certificates(&directory.certificate("node1")).unwrap();
        let names = raftlog_tls::CertificateNames::of(&member[0]).unwrap();
        assert_eq!(names.dns, ["node1", "localhost"]);
    }
}
