//! `cert`: creates certificates for clusters that are run by hand.

mod cluster;
mod host;
mod new_files;
mod renew;
mod report;
mod rules;

use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, Subcommand};
use raftlog_tls::ca::CertificatePurpose;
use serde::Serialize;

use self::host::MemberAddress;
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
    /// Create all credentials of a new cluster
    ///
    /// This writes a directory for each host, which its servers get as --tls-dir, and prints the commands that come next. It also writes
    /// the CAs, the access rules, and the credentials of an administrator (`admin`) and an application (`app`). It saves the cluster with
    /// the administrator's credentials, as `cluster` or under the name in --context. It replaces no file.
    Init {
        /// Names or IP addresses at which members and clients reach the hosts. The port is 5001 where none is given
        #[arg(value_name = "HOST[:PORT]", required = true, value_delimiter = ',', value_parser = MemberAddress::parse)]
        hosts: Vec<MemberAddress>,
        #[command(flatten)]
        folder: CertFolderFlag,
    },
    /// Create the directory of a further host, with the access rules of the folder
    Add {
        /// Names or IP addresses at which members and clients reach the hosts. The port is 5001 where none is given
        #[arg(value_name = "HOST[:PORT]", required = true, value_delimiter = ',', value_parser = MemberAddress::parse)]
        hosts: Vec<MemberAddress>,
        #[command(flatten)]
        folder: CertFolderFlag,
    },
    /// Sign certificates again, for ten years
    ///
    /// Keys and names stay, and the previous certificate is kept as FILE.1, FILE.2 and so on. Servers and clients read the new file
    /// without a restart.
    Renew {
        /// Clients, hosts or CAs [default: all, but a CA only in its last year]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        folder: CertFolderFlag,
    },
    /// Create only the certificate authorities (CAs)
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
        /// Group of a client, which access rules call `organization`. A new cluster has rules for `applications` and `administrators`
        #[arg(long, value_name = "NAME", value_parser = file_name, conflicts_with_all = ["member", "server"])]
        group: Option<String>,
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
pub(crate) struct CertFolderFlag {
    /// Directory of all files
    #[arg(long = "folder", value_name = "DIRECTORY", default_value = ".")]
    directory: PathBuf,
}

impl CertFolderFlag {
    fn directory(&self) -> CertificateDirectory<'_> {
        CertificateDirectory {
            path: &self.directory,
            replaces: false,
        }
    }
}

/// Where certificates are written, and whether they may replace others.
#[derive(Clone, Debug, Args)]
pub(crate) struct CertFileFlags {
    #[command(flatten)]
    folder: CertFolderFlag,
    /// Replace existing files
    #[arg(long)]
    force: bool,
}

impl CertFileFlags {
    fn directory(&self) -> CertificateDirectory<'_> {
        CertificateDirectory {
            replaces: self.force,
            ..self.folder.directory()
        }
    }
}

/// A certificate in the output.
#[derive(Serialize)]
struct CreatedCertificateView {
    name: String,
    certificate: String,
    key: String,
    /// What to do with it.
    next: String,
}

impl CreatedCertificateView {
    fn new(directory: CertificateDirectory<'_>, name: &str, next: &str) -> Self {
        Self {
            next: next.to_owned(),
            name: name.to_owned(),
            certificate: directory.certificate(name).display().to_string(),
            key: directory.key(name).display().to_string(),
        }
    }
}

/// `context` is the value of `--context` on the command line.
pub(crate) fn run(
    format: OutputFormat,
    context: Option<&str>,
    command: &CertCommand,
) -> Result<(), CliError> {
    match command {
        CertCommand::Init { hosts, folder } => {
            let context = context.map(file_name).transpose();
            let context = context.map_err(|why| CliError::usage(format!("--context {why}")))?;
            cluster::init(folder.directory(), hosts, context.as_deref())?.print(format)
        }
        CertCommand::Add { hosts, folder } => cluster::add(folder.directory(), hosts)
            .map_err(CliError::failed)?
            .print(format),
        CertCommand::Renew { names, folder } => renew::renew(folder.directory(), names)
            .map_err(CliError::failed)?
            .print(format),
        CertCommand::Ca { names, files } => {
            let directory = files.directory();
            for name in names {
                directory.create_ca(name).map_err(CliError::failed)?;
            }
            let next = "keep the keys secret; next, for every node: raftctl cert issue --member NAME HOST...";
            let created = names
                .iter()
                .map(|name| CreatedCertificateView::new(directory, name, next));
            print(format, &created.collect(), next)
        }
        CertCommand::Issue {
            purpose,
            name,
            hosts,
            group,
            ca,
            files,
        } => {
            let directory = files.directory();
            let purpose = purpose.get();
            let group = group.as_deref();
            let ca = ca.as_deref().unwrap_or(match purpose {
                CertificatePurpose::Member | CertificatePurpose::Server => PEER_CA,
                CertificatePurpose::Client => CLIENT_CA,
            });
            issue(directory, purpose, name, group, hosts, ca).map_err(CliError::failed)?;
            let mut next = next_step(directory, purpose, ca, name);
            if purpose == CertificatePurpose::Client
                && let Some(obstacle) = rules::obstacle(directory, name, group, hosts)
            {
                next = format!("{obstacle}\n{next}");
            }
            print(
                format,
                &vec![CreatedCertificateView::new(directory, name, &next)],
                &next,
            )
        }
    }
}

fn issue(
    directory: CertificateDirectory<'_>,
    purpose: CertificatePurpose,
    name: &str,
    group: Option<&str>,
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
    directory.issue(&ca, name, group, &hosts, purpose)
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
        let error = issue(directory, CertificatePurpose::Member, "node1", None, &[], PEER_CA).unwrap_err();
        assert!(error.to_string().contains("raftctl cert ca"), "{error}");
        for name in [PEER_CA, CLIENT_CA] {
            directory.create_ca(name).unwrap();
        }
        for (purpose, name, ca) in [
            (CertificatePurpose::Member, "node1", PEER_CA),
            (CertificatePurpose::Server, "demo", PEER_CA),
            (CertificatePurpose::Client, "ops", CLIENT_CA),
        ] {
            issue(directory, purpose, name, None, &["a.example".to_owned()], ca).unwrap();
            key_pair(&directory.certificate(name), &directory.key(name)).unwrap();
            let mode = fs::metadata(directory.key(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
            let before = fs::read(directory.key(name)).unwrap();
            let error = issue(directory, purpose, name, None, &[], ca).unwrap_err();
            assert!(error.to_string().contains("--force"), "{error}");
            assert_eq!(fs::read(directory.key(name)).unwrap(), before);
            let forced = CertificateDirectory {
                replaces: true,
                ..directory
            };
            issue(forced, purpose, name, None, &[], ca).unwrap();
            assert_ne!(fs::read(directory.key(name)).unwrap(), before);
        }
        let error = issue(directory, CertificatePurpose::Client, "shop", None, &[], PEER_CA).unwrap_err();
        assert!(error.to_string().contains("would be a member"), "{error}");
        let member = ca_certificates(&directory.certificate("node1")).unwrap();
        let names = raftlog_tls::CertificateNames::of(&member[0]).unwrap();
        assert_eq!(names.dns, ["node1", "localhost"]);
    }
}
