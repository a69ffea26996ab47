//! Finds the certificates for a command in the objects of a `RaftCluster`.

use std::{
    ffi::OsString,
    io::{self, Write},
};

use super::{arguments::KubectlPluginArgs, output_of, resource::RaftClusterJson};
use crate::terminal::failure::CliError;

/// The name in the certificates of all members that leads to them through a local port.
const SERVER_NAME: &str = "localhost";

/// The certificates of a command.
#[derive(Default)]
pub(super) struct KubectlCertificates {
    /// Flags of raftctl, and the files that they refer to.
    files: Vec<(OsString, Box<dyn Write>)>,
    /// The command has the user's identity, or that of the members.
    pub(super) has_identity: bool,
}

impl KubectlCertificates {
    /// Reads the CA if the command needs TLS. Reads the members' certificate only if the command needs an identity, and the user
    /// gives none.
    pub(super) fn find(
        arguments: &KubectlPluginArgs,
        resource: &RaftClusterJson,
        permission: Option<&str>,
    ) -> Result<Self, CliError> {
        let is_given = |flag, variable| arguments.has_flag(flag) || std::env::var_os(variable).is_some();
        let has_identity =
            is_given("--cert", "RAFTCTL_CERT") || is_given("--token-file", "RAFTCTL_TOKEN_FILE");
        let lacking = permission.filter(|permission| !has_identity && !resource.allows_anonymous(permission));
        let needs_tls = has_identity || lacking.is_some() || resource.has_client_tls("Require");
        let mut found = Self::default();
        if !needs_tls || resource.has_client_tls("Off") {
            return Ok(found);
        }
        found.has_identity = has_identity || lacking.is_some();
        let name = &arguments.cluster;
        let read = |object: &str, value: &str| {
            output_of(arguments.kubectl(&[
                "get",
                object,
                "-o",
                &format!("go-template={{{{index .data {value}}}}}"),
            ]))
        };
        if !is_given("--cacert", "RAFTCTL_CACERT") {
            let authority = read(&format!("configmap/{name}-ca"), r#""ca.crt""#).map_err(|error| {
                CliError::failed(format!(
                    "cannot read the CA of RaftCluster {name}: {error}; give --cacert"
                ))
            })?;
            found.add("--cacert", &authority)?;
        }
        if let Some(permission) = lacking {
            for (flag, key) in [("--cert", "tls.crt"), ("--key", "tls.key")] {
                let text = read(&format!("secret/{name}-peer-tls"), &format!("{key:?} | base64decode")).map_err(|error| {
                    CliError::failed(format!(
                        "RaftCluster {name} needs an identity that may {permission}, and its own certificate cannot be read: {error}; \
                         give --token-file, or --cert and --key"
                    ))
                })?;
                found.add(flag, &text)?;
            }
        }
        Ok(found)
    }

    fn add(&mut self, flag: &'static str, text: &str) -> Result<(), CliError> {
        let failed = |error| CliError::failed(format!("cannot keep a certificate: {error}; give {flag}"));
        let (path, mut file) = private_file().map_err(failed)?;
        file.write_all(text.as_bytes()).map_err(failed)?;
        self.files.push((format!("{flag}={path}").into(), Box::new(file)));
        Ok(())
    }

    /// The flags for raftctl in this process, which are valid until this is dropped.
    pub(super) fn flags(&self) -> impl Iterator<Item = OsString> {
        let files = self.files.iter().map(|(flag, _)| flag.clone());
        let name = (!self.files.is_empty()).then(|| format!("--server-name={SERVER_NAME}").into());
        files.chain(name)
    }
}

/// A file and its path. It is in memory, so that no key remains if this process is killed.
#[cfg(target_os = "linux")]
fn private_file() -> io::Result<(String, std::fs::File)> {
    use rustix::fs::{MemfdFlags, memfd_create};
    use std::os::fd::AsRawFd as _;

    let file = memfd_create("certificate", MemfdFlags::CLOEXEC)?;
    Ok((format!("/proc/self/fd/{}", file.as_raw_fd()), file.into()))
}

/// A file that only this user can read, and its path. It is removed when it is dropped.
#[cfg(not(target_os = "linux"))]
fn private_file() -> io::Result<(String, tempfile::NamedTempFile)> {
    let file = tempfile::NamedTempFile::with_prefix("kubectl-raft-")?;
    Ok((file.path().display().to_string(), file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_leads_to_its_text_more_than_once() {
        let mut certificates = KubectlCertificates::default();
        assert!(certificates.add("--key", "text").is_ok());
        let flag = certificates.flags().next().unwrap().into_string().unwrap();
        for _ in 0..2 {
            assert_eq!(
                std::fs::read_to_string(flag.strip_prefix("--key=").unwrap()).unwrap(),
                "text"
            );
        }
    }
}
