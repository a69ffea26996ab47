//! The flags for TLS and access, which nodes and replicators share.

use std::path::PathBuf;

use clap::{ArgAction, Args};
use raftlog_tls::{TlsError, TlsFiles, TlsMode, TlsModes, TlsVersion, directory};

use crate::exposure::{Exposure, ExposureError, ImpliedModes, Protection, Reach, ServerAddress};

/// The flags of a node, whose variables begin with `RAFT_`.
pub type NodeSecurityFlags = SecurityFlags<true>;
/// The flags of a replicator, whose variables begin with `REPLICATOR_`.
pub type ReplicatorSecurityFlags = SecurityFlags<false>;

macro_rules! variable {
    ($name:literal) => {
        if IS_NODE {
            concat!("RAFT_", $name)
        } else {
            concat!("REPLICATOR_", $name)
        }
    };
}

/// Certificates, keys and access rules. All files are read again when they change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub struct SecurityFlags<const IS_NODE: bool> {
    /// This host's directory from 'raftctl cert init HOST...'. It has the files of --tls-cert, --tls-key, --tls-ca, --client-ca and --access,
    /// unless these flags are given
    #[arg(long, env = variable!("TLS_DIR"), value_name = "DIRECTORY")]
    tls_dir: Option<PathBuf>,

    /// Serve the network without certificates. Unless modes and access rules say otherwise, everybody may then read and change
    /// everything, in plaintext. It has no effect beside --tls-dir
    #[arg(long, env = variable!("INSECURE"), value_name = "true|false", num_args = 0..=1, require_equals = true, action = ArgAction::Set,
          default_missing_value = "true", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    insecure: Option<bool>,

    /// Certificate of this member, which other members see, with its chain (PEM)
    #[arg(long, env = variable!("TLS_CERT"), value_name = "FILE")]
    tls_cert: Option<PathBuf>,

    /// Key of --tls-cert (PEM)
    #[arg(long, env = variable!("TLS_KEY"), hide_env_values = true, value_name = "FILE")]
    tls_key: Option<PathBuf>,

    /// Peer CA: the CA that signs only the certificates of this cluster's members and of its operator (PEM)
    #[arg(long, env = variable!("TLS_CA"), value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// Certificate for clients; repeated or comma-separated. Clients get the first that can be used, or that of a CA which they name
    /// [default: that of --tls-cert]
    #[arg(long, env = variable!("SERVING_CERT"), value_name = "FILE", value_delimiter = ',')]
    serving_cert: Vec<PathBuf>,

    /// Key of each --serving-cert
    #[arg(long, env = variable!("SERVING_KEY"), hide_env_values = true, value_name = "FILE", value_delimiter = ',')]
    serving_key: Vec<PathBuf>,

    /// CA of the certificates by which clients show their identity
    #[arg(long, env = variable!("CLIENT_CA"), value_name = "FILE")]
    client_ca: Option<PathBuf>,

    #[arg(long, env = variable!("TLS_PEERS"), value_name = "MODE", help = if IS_NODE {
        "TLS between nodes [default: require with --tls-ca and without --insecure, otherwise off]"
    } else {
        "TLS for its node, except on a unix socket [default: require with --tls-ca, otherwise off]"
    })]
    tls_peers: Option<TlsMode>,

    /// TLS for clients [default: require with a certificate and without --insecure, otherwise off]
    #[arg(long, env = variable!("TLS_CLIENTS"), value_name = "MODE")]
    tls_clients: Option<TlsMode>,

    /// Oldest version of TLS that clients may use; 1.2 is for proxies such as Envoy. Members always use 1.3
    #[arg(long, env = variable!("TLS_MIN_VERSION"), value_name = "VERSION", default_value = "1.3")]
    tls_min_version: TlsVersion,

    /// Access rules (YAML) [default: every client with a certificate of --client-ca may do everything; on a server without certificates
    /// or with --insecure, every client]
    #[arg(long, env = variable!("ACCESS"), value_name = "FILE")]
    access: Option<PathBuf>,
}

/// The addresses of a server, with defaults filled in.
#[derive(Debug)]
pub struct ServerAddresses {
    /// All at which it listens or is reached, except those for its status.
    pub all: Vec<ServerAddress>,
    /// That at which it listens for members; `None` for a unix socket.
    pub for_members: Option<ServerAddress>,
    /// Whether `--listen` is given.
    pub has_listen_flag: bool,
}

impl ServerAddresses {
    fn reach(&self, protection: Protection) -> Reach {
        if self.for_members.iter().any(|address| !address.is_loopback()) {
            Reach::Network
        } else if self.all.iter().any(|address| !address.is_loopback()) {
            Reach::NetworkForClients
        } else if protection == Protection::Loopback && !self.has_listen_flag {
            Reach::Localhost
        } else {
            Reach::Loopback
        }
    }
}

/// The flags for TLS and access, checked and with defaults filled in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSecurity {
    /// The certificates and keys. The server adds its hosts.
    pub files: TlsFiles,
    /// The modes, unless the access file has others.
    pub(crate) modes: TlsModes,
    /// The access file.
    pub(crate) access: Option<PathBuf>,
    /// The field `peers` of the access file is for nodes only: a replicator has a mode of its own for its node.
    pub(crate) is_node: bool,
    pub(crate) exposure: Exposure,
}

impl ServerSecurity {
    /// What protects the server.
    pub fn protection(&self) -> Protection {
        self.exposure.protection
    }

    /// Whether the server listens on loopback because no flag says otherwise.
    pub fn listens_on_localhost(&self) -> bool {
        self.exposure.reach == Reach::Localhost
    }
}

/// A mistake in the flags, in one line for the user.
#[derive(Debug, thiserror::Error)]
pub enum SecurityFlagsError {
    /// A certificate lacks its key, or a key its certificate.
    #[error(transparent)]
    Files(#[from] TlsError),
    /// The server would be open to the network.
    #[error(transparent)]
    Exposure(#[from] ExposureError),
}

impl<const IS_NODE: bool> SecurityFlags<IS_NODE> {
    /// What protects the server.
    pub fn protection(&self) -> Protection {
        // The variable may be left from the time before the cluster was closed.
        if self.insecure == Some(true) && !self.has_directory() {
            Protection::Insecure
        } else if self.has_directory() || self.tls_cert.is_some() || !self.serving_cert.is_empty() {
            Protection::Certificates
        } else {
            Protection::Loopback
        }
    }

    /// Whether `--tls-dir` is given.
    pub fn has_directory(&self) -> bool {
        self.tls_dir.is_some()
    }

    /// Checks the flags of a server with these addresses.
    pub fn resolve(self, addresses: &ServerAddresses) -> Result<ServerSecurity, SecurityFlagsError> {
        let protection = self.protection();
        let file = |flag: Option<PathBuf>, name| flag.or_else(|| Some(self.tls_dir.as_ref()?.join(name)));
        let files = TlsFiles {
            peer_cert: file(self.tls_cert, directory::MEMBER_CERT),
            peer_key: file(self.tls_key, directory::MEMBER_KEY),
            peer_ca: file(self.tls_ca, directory::PEER_CA),
            client_ca: file(self.client_ca, directory::CLIENT_CA),
            serving_cert: self.serving_cert,
            serving_key: self.serving_key,
            for_dialing: IS_NODE,
            min_version: self.tls_min_version,
            ..TlsFiles::default()
        };
        files.check()?;
        for address in &addresses.all {
            protection.check(address)?;
        }
        let is_implied = protection == Protection::Certificates;
        let exposure = Exposure {
            protection,
            reach: addresses.reach(protection),
            implied: ImpliedModes {
                peers: is_implied && IS_NODE && files.peer_ca.is_some() && self.tls_peers.is_none(),
                clients: is_implied && self.tls_clients.is_none(),
            },
            has_directory: self.tls_dir.is_some(),
        };
        if is_implied
            && exposure.reach == Reach::Network
            && files.peer_ca.is_none()
            && self.tls_peers.is_none()
        {
            return Err(ExposureError::NoPeerCa.into());
        }
        let require_if = |required| if required { TlsMode::Require } else { TlsMode::Off };
        let peers = require_if(files.peer_ca.is_some() && (is_implied || !IS_NODE));
        Ok(ServerSecurity {
            modes: TlsModes {
                peers: self.tls_peers.unwrap_or(peers),
                clients: self.tls_clients.unwrap_or(require_if(is_implied)),
            },
            files,
            access: file(self.access, directory::ACCESS),
            is_node: IS_NODE,
            exposure,
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;
    use crate::exposure::FileModes;
    use crate::rules::{AccessFile, AccessRules, Permission};

    const CERTIFICATES: &str = "--tls-cert c --tls-key k --tls-ca ca";
    const NETWORK: &str = "10.0.0.1:5001";
    const LOOPBACK: &str = "127.0.0.1:5001";

    fn resolve<const IS_NODE: bool>(flags: &str, listen: &str) -> Result<ServerSecurity, String> {
        let command = SecurityFlags::<IS_NODE>::augment_args(Command::new("server").no_binary_name(true));
        let matches = command.try_get_matches_from(flags.split_whitespace()).unwrap();
        let address = ServerAddress::new("--listen", &listen);
        let addresses = ServerAddresses {
            all: vec![address.clone()],
            for_members: Some(address),
            has_listen_flag: true,
        };
        let flags = SecurityFlags::<IS_NODE>::from_arg_matches(&matches).unwrap();
        flags.resolve(&addresses).map_err(|error| error.to_string())
    }

    #[test]
    fn network_needs_certificates_or_one_word() {
        for flags in [
            "",
            "--access rules",
            "--insecure=false",
            "--tls-ca ca",
            "--tls-cert c --tls-key k",
        ] {
            for address in [
                NETWORK,
                "[::]:5001",
                "0.0.0.0:5001",
                "node1:5001",
                "localhost.example:5001",
            ] {
                let error = resolve::<true>(flags, address).expect_err(flags);
                assert!(
                    error.contains("--tls-dir") && error.contains("--insecure"),
                    "{error}"
                );
            }
            for address in [
                LOOPBACK,
                "127.0.0.2:1",
                "[::1]:1",
                "LocalHost:1",
                "[::ffff:127.0.0.1]:1",
            ] {
                resolve::<true>(flags, address).expect(address);
            }
        }
    }

    #[test]
    fn certificates_imply_tls_unless_a_mode_or_insecure_is_given() {
        use TlsMode::{Allow, Off, Require};
        for (flags, of_node, of_replicator) in [
            ("--insecure", (Off, Off), (Off, Off)),
            ("--tls-dir d", (Require, Require), (Require, Require)),
            (CERTIFICATES, (Require, Require), (Require, Require)),
            (
                "--tls-dir d --tls-peers allow",
                (Allow, Require),
                (Allow, Require),
            ),
            ("--tls-dir d --tls-clients off", (Require, Off), (Require, Off)),
            ("--tls-dir d --insecure", (Require, Require), (Require, Require)),
            (&format!("{CERTIFICATES} --insecure"), (Off, Off), (Require, Off)),
        ] {
            let modes = |security: ServerSecurity| (security.modes.peers, security.modes.clients);
            assert_eq!(
                modes(resolve::<true>(flags, NETWORK).unwrap()),
                of_node,
                "{flags}"
            );
            assert_eq!(
                modes(resolve::<false>(flags, NETWORK).unwrap()),
                of_replicator,
                "{flags}"
            );
        }
    }

    #[test]
    fn flags_replace_files_of_the_directory() {
        let security = resolve::<true>("--tls-dir d --access rules", NETWORK).unwrap();
        assert_eq!(security.access, Some("rules".into()));
        assert_eq!(security.files.peer_key, Some("d/member.key".into()));
    }

    #[test]
    fn certificates_without_rules_admit_no_anonymous_client() {
        let with_mode = format!("{CERTIFICATES} --tls-clients allow");
        let insecure = format!("{CERTIFICATES} --insecure");
        for (flags, address, mode_in_file, is_closed) in [
            (CERTIFICATES, NETWORK, None, true),
            (CERTIFICATES, LOOPBACK, None, true),
            (CERTIFICATES, NETWORK, Some(TlsMode::Allow), true),
            (&with_mode, NETWORK, None, true),
            (CERTIFICATES, LOOPBACK, Some(TlsMode::Allow), false),
            ("--tls-dir d", LOOPBACK, Some(TlsMode::Allow), true),
            (&with_mode, LOOPBACK, None, false),
            (&insecure, NETWORK, None, false),
            ("", LOOPBACK, None, false),
        ] {
            let exposure = resolve::<true>(flags, address).unwrap().exposure;
            let rules = exposure.default_rules(FileModes {
                peers: None,
                clients: mode_in_file,
            });
            let admits = rules.is_none_or(|rules| rules.allow_anonymous(Permission::Read));
            assert_eq!(admits, !is_closed, "{flags} {address} {mode_in_file:?}");
        }
    }

    #[test]
    fn directory_without_rules_admits_no_client() {
        let exposure = resolve::<true>("--tls-dir d", NETWORK).unwrap().exposure;
        assert_eq!(
            exposure.default_rules(FileModes::default()),
            Some(AccessRules::default())
        );
    }

    #[test]
    fn server_that_is_open_or_newly_closed_says_so() {
        for (flags, address, file, expected) in [
            ("--insecure", NETWORK, "{}", Some("every client may")),
            (
                "--tls-dir d",
                NETWORK,
                "anonymous: [admin]",
                Some("every client may"),
            ),
            (
                "--insecure",
                NETWORK,
                "anonymous: []",
                Some("anybody can act as one"),
            ),
            (
                "--tls-dir d --tls-peers prefer",
                NETWORK,
                "anonymous: []",
                Some("is prefer"),
            ),
            (
                CERTIFICATES,
                NETWORK,
                "{peers: require, clients: require}",
                Some("serves only clients with a certificate"),
            ),
            ("--tls-dir d", NETWORK, "anonymous: [read]", None),
            (
                CERTIFICATES,
                NETWORK,
                "{peers: require, anonymous: [read]}",
                Some("--tls-clients allow"),
            ),
            (
                CERTIFICATES,
                NETWORK,
                "{clients: allow, anonymous: [read]}",
                Some("--tls-peers allow"),
            ),
            (
                CERTIFICATES,
                NETWORK,
                "{peers: require, clients: require, rules: []}",
                None,
            ),
            ("--insecure", LOOPBACK, "{}", None),
            ("", LOOPBACK, "{}", None),
        ] {
            let security = resolve::<true>(flags, address).unwrap();
            let parsed = AccessFile::parse(file).unwrap();
            let modes = FileModes {
                peers: parsed.peers,
                clients: parsed.clients,
            };
            let rules = parsed
                .rules()
                .unwrap()
                .or_else(|| security.exposure.default_rules(modes));
            let warnings = security.exposure.warnings(security.modes, modes, rules.as_ref());
            match (expected, warnings.as_slice()) {
                (None, []) => {}
                (Some(words), [warning]) if warning.contains(words) => {}
                _ => panic!("{flags} {address} {file}: {warnings:?}"),
            }
        }
    }
}
