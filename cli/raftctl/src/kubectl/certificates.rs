//! Finds the certificates for a command in the objects of a `RaftCluster`.

use std::{ffi::OsString, fs::File, io::Write as _, os::fd::AsRawFd as _};

use rustix::fs::{MemfdFlags, memfd_create};

use super::{answer, arguments::Arguments, resource::Resource};
use crate::failure::Failure;

/// The name in the certificates of all members that leads to them through a local port.
const SERVER_NAME: &str = "localhost";

/// Flags of raftctl and their files. The files are in memory, so that no key remains if this process is killed.
#[derive(Default)]
pub(super) struct Certificates(Vec<(&'static str, File)>);

impl Certificates {
    /// Reads the CA if the command needs TLS. Reads the members' certificate only if the command needs an identity, and the user
    /// gives none.
    pub(super) fn find(
        arguments: &Arguments,
        resource: &Resource,
        permission: Option<&str>,
    ) -> Result<Self, Failure> {
        let is_given = |flag, variable| arguments.has_flag(flag) || std::env::var_os(variable).is_some();
        let has_identity =
            is_given("--cert", "RAFTCTL_CERT") || is_given("--token-file", "RAFTCTL_TOKEN_FILE");
        let lacking = permission.filter(|permission| !has_identity && !resource.allows_anonymous(permission));
        let needs_tls = has_identity || lacking.is_some() || resource.has_client_tls("Require");
        let mut found = Self::default();
        if !needs_tls || resource.has_client_tls("Off") {
            return Ok(found);
        }
        let name = &arguments.cluster;
        let read = |object: &str, value: &str| {
            answer(arguments.kubectl(&[
                "get",
                object,
                "-o",
                &format!("go-template={{{{index .data {value}}}}}"),
            ]))
        };
        if !is_given("--cacert", "RAFTCTL_CACERT") {
            let authority = read(&format!("configmap/{name}-ca"), r#""ca.crt""#).map_err(|error| {
                Failure::failed(format!(
                    "cannot read the CA of RaftCluster {name}: {error}; give --cacert"
                ))
            })?;
            found.add("--cacert", &authority)?;
        }
        if let Some(permission) = lacking {
            for (flag, key) in [("--cert", "tls.crt"), ("--key", "tls.key")] {
                let text = read(&format!("secret/{name}-peer-tls"), &format!("{key:?} | base64decode")).map_err(|error| {
                    Failure::failed(format!(
                        "RaftCluster {name} needs an identity that may {permission}, and its own certificate cannot be read: {error}; \
                         give --token-file, or --cert and --key"
                    ))
                })?;
                found.add(flag, &text)?;
            }
        }
        Ok(found)
    }

    fn add(&mut self, flag: &'static str, text: &str) -> Result<(), Failure> {
        let write = || -> std::io::Result<File> {
            let mut file = File::from(memfd_create("certificate", MemfdFlags::CLOEXEC)?);
            file.write_all(text.as_bytes())?;
            Ok(file)
        };
        let file = write().map_err(|error| {
            Failure::failed(format!(
                "cannot keep a certificate in memory: {error}; give {flag}"
            ))
        })?;
        self.0.push((flag, file));
        Ok(())
    }

    /// The flags for raftctl in this process, which are valid until this is dropped.
    pub(super) fn flags(&self) -> impl Iterator<Item = OsString> {
        let files = self
            .0
            .iter()
            .map(|(flag, file)| format!("{flag}=/proc/self/fd/{}", file.as_raw_fd()));
        let name = (!self.0.is_empty()).then(|| format!("--server-name={SERVER_NAME}"));
        files.chain(name).map(OsString::from)
    }
}
