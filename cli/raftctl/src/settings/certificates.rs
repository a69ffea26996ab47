//! Certificates and keys in a directory: `NAME.crt` and `NAME.key`.

use std::{
    collections::BTreeSet,
    fs::{self, Permissions},
    io::{self, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{anyhow, bail};
use raftlog_tls::ca::{CertificateAuthority, CertificatePurpose, PemCertAndKey};

/// The CA of members, and of servers for clients.
pub(crate) const PEER_CA: &str = "peer-ca";
/// The CA of clients.
pub(crate) const CLIENT_CA: &str = "client-ca";
/// Names of this host, which certificates of members and servers contain, for tools that run on the same host.
const LOCAL_NAMES: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Everybody may read a certificate.
const CERTIFICATE_MODE: u32 = 0o644;
/// Only the owner may read a private key.
const KEY_MODE: u32 = 0o600;

/// A directory with certificates. Errors are one line for the user.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CertificateDirectory<'a> {
    pub(crate) path: &'a Path,
    /// Whether existing files may be replaced.
    pub(crate) replaces: bool,
}

impl CertificateDirectory<'_> {
    pub(crate) fn certificate(&self, name: &str) -> PathBuf {
        self.join(format!("{name}.crt"))
    }

    pub(crate) fn key(&self, name: &str) -> PathBuf {
        self.join(format!("{name}.key"))
    }

    /// The path of an entry, as short as users would write it.
    pub(crate) fn join(&self, name: impl AsRef<Path>) -> PathBuf {
        let file = self.path.join(name);
        file.strip_prefix(".").map(Path::to_owned).unwrap_or(file)
    }

    /// Creates a CA.
    pub(crate) fn create_ca(&self, name: &str) -> anyhow::Result<CertificateAuthority> {
        self.check(name)?;
        let ca = new_ca(name)?;
        self.write(name, ca.pair())?;
        Ok(ca)
    }

    /// The CA that was created under this name.
    pub(crate) fn open_ca(&self, name: &str) -> anyhow::Result<CertificateAuthority> {
        Ok(CertificateAuthority::open(PemCertAndKey {
            certificate: read_ca_file(&self.certificate(name))?,
            key: read_ca_file(&self.key(name))?,
        })?)
    }

    /// Creates a certificate for these hosts or URIs.
    pub(crate) fn issue(
        &self,
        ca: &CertificateAuthority,
        name: &str,
        group: Option<&str>,
        hosts: &[String],
        purpose: CertificatePurpose,
    ) -> anyhow::Result<()> {
        self.check(name)?;
        self.write(
            name,
            &ca.issue_in_group(name, group, hosts, purpose, SystemTime::now())?,
        )
    }

    /// Fails before anything is created if a file exists.
    fn check(&self, name: &str) -> anyhow::Result<()> {
        let mut files = [self.certificate(name), self.key(name)].into_iter();
        match files.find(|file| !self.replaces && file.symlink_metadata().is_ok()) {
            Some(file) => bail!(
                "{} exists: choose another name or --folder, or replace it with --force",
                file.display()
            ),
            None => Ok(()),
        }
    }

    fn write(&self, name: &str, pair: &PemCertAndKey) -> anyhow::Result<()> {
        fs::create_dir_all(self.path).map_err(|error| {
            anyhow!(
                "cannot create {}: {error}; choose another --folder",
                self.path.display()
            )
        })?;
        write_file(&self.key(name), pair.key.as_bytes(), self.replaces)?;
        write_file(
            &self.certificate(name),
            pair.certificate.as_bytes(),
            self.replaces,
        )
    }
}

/// A new CA. The name in its certificate is unique, so that a certificate of another CA is recognised as such.
pub(crate) fn new_ca(name: &str) -> anyhow::Result<CertificateAuthority> {
    let unique = format!("{name} {:08x}", rand::random::<u32>());
    Ok(CertificateAuthority::create(&unique, SystemTime::now())?)
}

/// The certificate or the key of a CA.
pub(crate) fn read_ca_file(file: &Path) -> anyhow::Result<String> {
    let text = fs::read(file).map(|contents| String::from_utf8_lossy(&contents).into_owned());
    text.map_err(|error| {
        anyhow!(
            "cannot read {}: {error}; give the --folder with the CA, or create one with `raftctl cert init HOST...` or `raftctl cert ca`",
            file.display()
        )
    })
}

/// Creates the file as a whole, with its mode from the start: `NAME.key` is for its owner alone.
pub(crate) fn write_file(file: &Path, contents: &[u8], replaces: bool) -> anyhow::Result<()> {
    let is_key = file.as_os_str().as_encoded_bytes().ends_with(b".key");
    let mode = if is_key { KEY_MODE } else { CERTIFICATE_MODE };
    let write = || {
        let mut new = tempfile::Builder::new()
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(file.parent().unwrap_or(Path::new(".")))?;
        new.write_all(contents)?;
        new.as_file().sync_all()?;
        if replaces {
            new.persist(file)?;
        } else {
            new.persist_noclobber(file)?;
        }
        io::Result::Ok(())
    };
    write().map_err(|error| anyhow!("cannot write {}: {error}", file.display()))
}

/// The names in the certificate of a member or a server.
pub(crate) fn names(name: &str, hosts: &[String]) -> Vec<String> {
    let all = std::iter::once(name).chain(LOCAL_NAMES);
    let all = all.chain(hosts.iter().map(String::as_str));
    let mut seen = BTreeSet::new();
    all.filter(|name| seen.insert(*name)).map(str::to_owned).collect()
}

/// The path as a word of a shell command.
pub(crate) fn shell_quote(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./+=:@%,".contains(&byte);
    if text.bytes().all(is_plain) {
        text
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_keep_paths_in_one_word() {
        for (path, expected) in [
            ("a/b-1.crt", "a/b-1.crt"),
            ("my certs/a", "'my certs/a'"),
            ("it's", r"'it'\''s'"),
            ("$(x)", "'$(x)'"),
        ] {
            assert_eq!(shell_quote(Path::new(path)), expected);
        }
    }
}
