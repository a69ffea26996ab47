//! Why others would reject a certificate of this process, and whether it may replace its previous version. Pure.
//!
//! A new version is rejected only for a flaw that the previous version does not have. So a flaw that does no harm in some setup, such as a
//! missing `clientAuth` in a cluster of one node, never stops renewals.

use std::path::Path;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use time::OffsetDateTime;

use crate::anchors::TrustAnchors;
use crate::certificate::{self, CertificateUsage};

/// A reason to reject a certificate.
#[derive(Debug)]
pub(crate) struct CertificateFlaw {
    kind: CertificateFlawKind,
    /// The rest of a sentence that begins with "the certificate". It also says what to do.
    why: String,
}

#[derive(Debug, PartialEq, Eq)]
enum CertificateFlawKind {
    Expired(CertChainPosition),
    NotValidYet(CertChainPosition),
    NotFor(CertificateUsage),
    LacksHost(String),
    OtherHosts,
    Untrusted,
}

/// The place of a certificate in its chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CertChainPosition {
    /// The certificate of this process.
    Own,
    Intermediate,
}

impl CertificateFlaw {
    /// The message for the certificate in this file.
    pub(crate) fn in_file(&self, file: &Path) -> String {
        format!("the certificate in {} {}", file.display(), self.why)
    }

    fn not_for(usage: CertificateUsage) -> Self {
        let (side, name) = match usage {
            CertificateUsage::Server => ("servers", "serverAuth"),
            CertificateUsage::Client => ("clients", "clientAuth"),
        };
        Self {
            kind: CertificateFlawKind::NotFor(usage),
            why: format!("is not for {side}: issue it with {name} in its extended key usage"),
        }
    }
}

/// The requirements that a certificate has to meet.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CertificateRequirements<'a> {
    pub(crate) usages: &'a [CertificateUsage],
    /// The host names and addresses at which others reach this process.
    pub(crate) hosts: &'a [String],
    /// The peer CA, for the certificate of a member. The CAs that clients trust are unknown.
    pub(crate) peers: Option<&'a TrustAnchors>,
}

impl CertificateRequirements<'_> {
    /// The flaws of a certificate with its chain.
    pub(crate) fn flaws(&self, chain: &[CertificateDer<'_>], now: UnixTime) -> Vec<CertificateFlaw> {
        let Some((own, links)) = chain.split_first() else {
            return Vec::new();
        };
        // Others have their own copy of a root.
        let intermediates = links.iter().filter(|link| !certificate::is_self_issued(link));
        let mut flaws = Vec::from_iter(of_time(own, CertChainPosition::Own, now));
        flaws.extend(intermediates.filter_map(|link| of_time(link, CertChainPosition::Intermediate, now)));
        for &usage in self.usages {
            if !certificate::allows(own, usage) {
                flaws.push(CertificateFlaw::not_for(usage));
            } else if let Some(Err(error)) = self.peers.map(|peers| peers.verify(own, links, usage, now)) {
                flaws.extend(of_chain(&error, usage));
            }
        }
        let lacking = self.hosts.iter().filter(|host| !certificate::is_for(own, host));
        flaws.extend(lacking.map(|host| CertificateFlaw {
            kind: CertificateFlawKind::LacksHost(host.clone()),
            why: format!("is not for {host}, at which this server is reached: issue it with that name"),
        }));
        flaws
    }

    /// The flaw of a certificate that has no name of its previous version, where the name that others use is unknown.
    pub(crate) fn renaming(
        &self,
        new: &[CertificateDer<'_>],
        previous: &[CertificateDer<'_>],
    ) -> Option<CertificateFlaw> {
        let new = new.first()?;
        let before = certificate::hosts(previous.first()?);
        let now = certificate::hosts(new);
        let mut known = before.iter().chain(self.hosts);
        let is_known = known.any(|host| now.contains(host) || certificate::is_for(new, host));
        (!is_known && !before.is_empty()).then(|| CertificateFlaw {
            kind: CertificateFlawKind::OtherHosts,
            why: "has no name of its previous version: issue it with the name at which this server is reached, or restart the server"
                .to_owned(),
        })
    }
}

/// The first flaw of a new version that the previous version does not have.
pub(crate) fn added(new: Vec<CertificateFlaw>, previous: &[CertificateFlaw]) -> Option<CertificateFlaw> {
    let mut new = new.into_iter();
    new.find(|defect| previous.iter().all(|known| known.kind != defect.kind))
}

/// The flaw of a certificate that has expired or is not valid yet.
fn of_time(
    certificate: &CertificateDer<'_>,
    link: CertChainPosition,
    now: UnixTime,
) -> Option<CertificateFlaw> {
    let (from, until) = certificate::validity(certificate).ok()?.into_inner();
    let now = certificate::seconds(now);
    let whose = match link {
        CertChainPosition::Own => "",
        CertChainPosition::Intermediate => "has an intermediate CA that ",
    };
    let (kind, why) = if now > until {
        let why = format!("{whose}has expired, on {}: renew it", date(until));
        (CertificateFlawKind::Expired(link), why)
    } else if now < from {
        let why = format!(
            "{whose}is not valid yet, only from {}: wait, or check the clock",
            date(from)
        );
        (CertificateFlawKind::NotValidYet(link), why)
    } else {
        return None;
    };
    Some(CertificateFlaw { kind, why })
}

fn of_chain(error: &Error, usage: CertificateUsage) -> Option<CertificateFlaw> {
    use CertificateError as Why;
    let why = match error {
        // `of_time` finds these.
        Error::InvalidCertificate(
            Why::Expired | Why::ExpiredContext { .. } | Why::NotValidYet | Why::NotValidYetContext { .. },
        ) => return None,
        Error::InvalidCertificate(Why::InvalidPurpose | Why::InvalidPurposeContext { .. }) => {
            return Some(CertificateFlaw::not_for(usage));
        }
        Error::InvalidCertificate(Why::UnknownIssuer | Why::BadSignature) => {
            "has an issuer that members do not trust: it has to be signed by a CA in --tls-ca, not by the client CA, and be followed by \
             its intermediate CAs"
                .to_owned()
        }
        Error::Other(why) => format!("is refused by members, as {why}"),
        other => format!("is refused by members: {other}"),
    };
    Some(CertificateFlaw {
        kind: CertificateFlawKind::Untrusted,
        why,
    })
}

fn date(seconds: i64) -> String {
    let at = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute())
}
