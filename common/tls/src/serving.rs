//! The certificates for clients.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::sign::CertifiedKey;

use crate::certificate::CertificateUsage;
use crate::error::TlsError;
use crate::files::{MissingFilePolicy, key_pair};
use crate::flaws::{self, CertificateFlaw, CertificateRequirements};

/// The certificates for clients, in the order of preference.
#[derive(Debug, Default)]
pub(crate) struct ServingCertificates {
    /// A slot for each pair of files; empty if the pair was never usable.
    slots: Vec<Option<Arc<CertifiedKey>>>,
    /// Why a preferred pair is not in use.
    pub(crate) problem: Option<String>,
}

impl ServingCertificates {
    /// Reads the pairs of certificate and key. A pair is usable if it can be read, and is no worse for a server at `hosts` than its
    /// previous version. It is an error if pairs are given and none is usable. Otherwise an unusable pair keeps its previous version or is
    /// left out, so that a wrong certificate of a user does not keep a process from starting, nor from renewing other certificates.
    pub(crate) fn read(
        pairs: &[(&PathBuf, &PathBuf)],
        missing: MissingFilePolicy,
        previous: &Self,
        hosts: &[String],
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let previous = |slot: usize| previous.slots.get(slot).cloned().flatten();
        let verified = |slot, certificate: &PathBuf, key: &PathBuf| {
            let pair = key_pair(certificate, key)?;
            let before = previous(slot).map(|before| flaws(&before, hosts, now));
            match before.and_then(|before| flaws::added(flaws(&pair, hosts, now), &before)) {
                Some(defect) => Err(TlsError::Worse(defect.in_file(certificate))),
                None => Ok(Arc::new(pair)),
            }
        };
        let read = |(slot, (certificate, key)): (usize, &(&PathBuf, &PathBuf))| {
            let is_given = missing.is_given(certificate) && missing.is_given(key);
            is_given.then(|| verified(slot, certificate, key))
        };
        let read: Vec<Option<Result<_, TlsError>>> = pairs.iter().enumerate().map(read).collect();
        let usable = read.iter().position(|pair| matches!(pair, Some(Ok(_))));
        let mut slots = Vec::new();
        let mut wrong = None;
        for (slot, (pair, (certificate, _))) in read.into_iter().zip(pairs).enumerate() {
            slots.push(match pair.transpose() {
                Ok(pair) => pair,
                Err(why) => {
                    // A pair after the first usable pair may be missing on purpose.
                    let is_needed = usable.is_none_or(|usable| slot < usable);
                    if is_needed || previous(slot).is_some() || certificate.exists() {
                        wrong.get_or_insert((slot, why));
                    }
                    previous(slot)
                }
            });
        }
        if let Some((_, why)) = wrong.take_if(|_| usable.is_none()) {
            return Err(why);
        }
        let problem = wrong.map(|(slot, why)| {
            let substitute = match usable.and_then(|usable| pairs.get(usable)) {
                Some((certificate, _)) if previous(slot).is_none() => {
                    format!("clients get that in {}", certificate.display())
                }
                _ => "its previous version stays in use".to_owned(),
            };
            format!("a certificate for clients cannot be used, and {substitute}: {why}")
        });
        Ok(Self { slots, problem })
    }

    /// The certificates in use.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = &Arc<CertifiedKey>> {
        self.slots.iter().flatten()
    }

    /// Why clients reject a certificate in use. `files` has the file of each.
    pub(crate) fn flaw(&self, files: &[PathBuf], now: UnixTime) -> Option<String> {
        let mut slots = self.slots.iter().zip(files);
        // Clients may use any name, such as that of a load balancer.
        slots.find_map(|(pair, file)| Some(flaws(pair.as_ref()?, &[], now).first()?.in_file(file)))
    }
}

fn flaws(pair: &CertifiedKey, hosts: &[String], now: UnixTime) -> Vec<CertificateFlaw> {
    let needs = CertificateRequirements {
        usages: &[CertificateUsage::Server],
        hosts,
        peers: None,
    };
    needs.flaws(&pair.cert, now)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::SystemTime;

    use crate::ca::{CertificateAuthority, CertificatePurpose};

    use super::*;

    fn read(
        pairs: &[(&PathBuf, &PathBuf)],
        missing: MissingFilePolicy,
        previous: &ServingCertificates,
    ) -> Result<ServingCertificates, TlsError> {
        ServingCertificates::read(pairs, missing, previous, &[], UnixTime::now())
    }

    /// Writes a new certificate with its key.
    fn write(directory: &Path, name: &str) -> [PathBuf; 2] {
        let now = SystemTime::now();
        let authority = CertificateAuthority::create(name, now).unwrap();
        let pair = authority
            .issue(name, &["localhost".to_owned()], CertificatePurpose::Server, now)
            .unwrap();
        let files = ["crt", "key"].map(|kind| directory.join(format!("{name}.{kind}")));
        fs::write(&files[0], pair.certificate).unwrap();
        fs::write(&files[1], pair.key).unwrap();
        files
    }

    #[test]
    fn a_wrong_pair_is_replaced_by_its_previous_version_or_the_next_pair() {
        let directory = tempfile::tempdir().unwrap();
        let [own, operators] = ["own", "operators"].map(|name| write(directory.path(), name));
        let pairs = [(&own[0], &own[1]), (&operators[0], &operators[1])];
        let first = |serving: &ServingCertificates| serving.pairs().next().unwrap().cert[0].clone();
        let good = read(&pairs, MissingFilePolicy::Fail, &ServingCertificates::default()).unwrap();
        assert_eq!((good.pairs().count(), good.problem.as_ref()), (2, None));

        let key = fs::read(&own[1]).unwrap();
        for corruption in ["key of another", "no text", "missing"] {
            match corruption {
                "key of another" => fs::copy(&operators[1], &own[1]).map(drop).unwrap(),
                "no text" => fs::write(&own[1], "x").unwrap(),
                _ => fs::remove_file(&own[1]).unwrap(),
            }
            let started = read(&pairs, MissingFilePolicy::Fail, &ServingCertificates::default()).unwrap();
            assert_eq!(started.pairs().count(), 1, "{corruption}");
            assert_ne!(first(&started), first(&good), "{corruption}");
            let problem = started.problem.unwrap();
            assert!(
                problem.contains("own.key") && problem.contains("clients get that in"),
                "{problem}"
            );
            let running = read(&pairs, MissingFilePolicy::Fail, &good).unwrap();
            assert_eq!(first(&running), first(&good), "{corruption}");
            let problem = running.problem.unwrap();
            assert!(problem.contains("previous version"), "{problem}");
            assert!(
                read(&pairs[..1], MissingFilePolicy::Fail, &good).is_err(),
                "{corruption}: a single pair"
            );
        }
        fs::write(&own[1], key).unwrap();
        let operators_key = fs::read(&operators[1]).unwrap();
        fs::write(&operators[1], "x").unwrap();
        let with_wrong_next = read(&pairs, MissingFilePolicy::Fail, &good).unwrap();
        assert!(with_wrong_next.problem.unwrap().contains("operators.key"));
        fs::write(&operators[1], operators_key).unwrap();
        fs::remove_file(&operators[0]).unwrap();
        let without_next = read(&pairs, MissingFilePolicy::Fail, &ServingCertificates::default()).unwrap();
        assert_eq!(first(&without_next), first(&good));
        assert_eq!(without_next.problem, None, "the preferred pair is in use");
        fs::remove_file(&own[0]).unwrap();
        assert!(read(&pairs, MissingFilePolicy::Fail, &ServingCertificates::default()).is_err());
        let without_any = read(&pairs, MissingFilePolicy::Ignore, &ServingCertificates::default()).unwrap();
        assert_eq!((without_any.pairs().count(), without_any.problem), (0, None));
    }
}
