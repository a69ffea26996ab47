//! The volume in which a pod finds the CA of a cluster and its token.

use std::{
    env,
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
};

use raftlog_tls::secrets::redacted_path;

use crate::error::Error;

const DEFAULT_DIRECTORY: &str = "/var/run/secrets/raftlog.io";
/// Names another directory. Set and empty, it says that there is none.
const DIRECTORY_VARIABLE: &str = "RAFTLOG_SECRETS_DIR";
const CA_FILE: &str = "ca.crt";
const TOKEN_FILE: &str = "token";

/// A directory with both files.
#[derive(Debug)]
pub(crate) struct SecretsVolume(PathBuf);

impl SecretsVolume {
    /// The volume of this process, if it has one. Fails if it has only one of the files, or if the variable names no directory.
    pub(crate) fn find() -> Result<Option<Self>, Error> {
        Self::at(env::var_os(DIRECTORY_VARIABLE))
    }

    fn at(variable: Option<OsString>) -> Result<Option<Self>, Error> {
        let directory = match variable {
            None if Path::new(DEFAULT_DIRECTORY).is_dir() => PathBuf::from(DEFAULT_DIRECTORY),
            Some(named) if !named.is_empty() => PathBuf::from(named),
            _ => return Ok(None),
        };
        // With the dot, a file is an error too.
        if let Err(error) = fs::metadata(directory.join(".")) {
            return Err(Error::Invalid(format!(
                "cannot use {}, which {DIRECTORY_VARIABLE} names: {error}; mount the volume there, or set the variable to nothing",
                redacted_path(&directory)
            )));
        }
        let (present, missing) = match [CA_FILE, TOKEN_FILE].map(|name| is_missing(&directory.join(name))) {
            [false, false] => return Ok(Some(Self(directory))),
            [true, true] => return Ok(None),
            [false, true] => (CA_FILE, TOKEN_FILE),
            [true, false] => (TOKEN_FILE, CA_FILE),
        };
        Err(Error::Invalid(format!(
            "{} has {present} but no {missing}: mount a volume with both, or give a CA, a credential or an http:// address",
            redacted_path(&directory)
        )))
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.0.join(CA_FILE)
    }

    pub(crate) fn token_file(&self) -> PathBuf {
        self.0.join(TOKEN_FILE)
    }

    /// The end of the message about a failed handshake. Nothing in the program shows where its settings for TLS come from.
    pub(crate) fn advice(&self) -> String {
        format!(
            " (the client uses the volume {}: mount that of this cluster, or give a CA or an http:// address)",
            redacted_path(&self.0)
        )
    }
}

/// A file that may not be read is not missing, so that the attempt to read it says why.
fn is_missing(file: &Path) -> bool {
    fs::metadata(file).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_both_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let found = || SecretsVolume::at(Some(directory.path().into()));
        for absent in [PathBuf::new(), directory.path().to_owned()] {
            assert!(SecretsVolume::at(Some(absent.into())).unwrap().is_none());
        }
        fs::write(path(CA_FILE), "").unwrap();
        for wrong in ["missing", CA_FILE] {
            let error = SecretsVolume::at(Some(path(wrong).into())).unwrap_err();
            assert!(error.to_string().contains(DIRECTORY_VARIABLE), "{error}");
        }
        assert!(
            found()
                .unwrap_err()
                .to_string()
                .contains("has ca.crt but no token")
        );
        fs::write(path(TOKEN_FILE), "").unwrap();
        assert_eq!(found().unwrap().unwrap().token_file(), path(TOKEN_FILE));
        fs::remove_file(path(CA_FILE)).unwrap();
        assert!(
            found()
                .unwrap_err()
                .to_string()
                .contains("has token but no ca.crt")
        );
    }
}
