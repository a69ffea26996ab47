//! The certificates that a cluster has, and those that it should have next.
//!
//! A rotation has three parts: nodes first trust the next CA, then it signs the certificate, and once that is in use, the previous
//! CA is no longer trusted. A CA whose key was lost is replaced in the same way: its certificate stays in use meanwhile.

use raftlog_tls::ca::CertificatePurpose;

use super::certificate::{CertificateWithKey, UnixSeconds, YEAR};

/// At most this many CAs are trusted at a time. CAs whose keys were lost stay trusted until a rotation is complete.
const TRUSTED_MAX: usize = 8;

/// A CA, and the certificate that it signs for nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CaAndNodeCertificates {
    /// The CA that signs.
    pub current: Option<CertificateWithKey>,
    /// The CA that will sign once it is trusted.
    pub next: Option<CertificateWithKey>,
    /// Certificates of the CAs that are trusted.
    pub trusted: Vec<String>,
    /// The certificate of the nodes.
    pub certificate: Option<CertificateWithKey>,
}

/// The inputs of a rotation step, besides the current set.
pub struct CertificateRotationInputs<'a> {
    /// The name of CA and certificate.
    pub name: &'a str,
    /// The use of the certificate.
    pub purpose: CertificatePurpose,
    /// The names in the certificate.
    pub names: &'a [String],
    /// The time.
    pub now: UnixSeconds,
    /// CA and certificate are renewed on demand if they are older than this.
    pub renew_before: Option<UnixSeconds>,
    /// The certificate may not be older than this.
    pub issued_since: Option<UnixSeconds>,
    /// The age at which a CA is replaced.
    pub ca_age_max: UnixSeconds,
    /// Whether a CA is trusted widely enough to sign.
    pub may_sign: &'a dyn Fn(&CertificateWithKey) -> bool,
    /// Whether a certificate is used widely enough to distrust the signers of earlier certificates.
    pub is_used: &'a dyn Fn(&CertificateWithKey) -> bool,
}

impl CertificateRotationInputs<'_> {
    fn is_due(&self, certified: &CertificateWithKey, age: UnixSeconds) -> bool {
        let on_demand = self
            .renew_before
            .is_some_and(|before| before <= self.now && certified.issued() < before);
        on_demand || certified.issued().saturating_add(age) <= self.now
    }

    fn new_ca(&self) -> anyhow::Result<CertificateWithKey> {
        CertificateWithKey::new_ca(self.name, self.now)
    }
}

impl CaAndNodeCertificates {
    /// The next set. It equals the present set if there is nothing to do.
    pub fn advance(&self, facts: &CertificateRotationInputs<'_>) -> anyhow::Result<Self> {
        let mut set = self.clone();
        set.advance_cas(facts)?;
        set.advance_certificate(facts)?;
        set.advance_trust(facts);
        Ok(set)
    }

    fn advance_cas(&mut self, facts: &CertificateRotationInputs<'_>) -> anyhow::Result<()> {
        let is_first = self.trusted.is_empty() && self.certificate.is_none();
        if is_first && self.current.is_none() && self.next.is_none() {
            self.current = Some(facts.new_ca()?);
        }
        let is_due = |current: &CertificateWithKey| facts.is_due(current, facts.ca_age_max);
        if self.next.is_none() && self.current.as_ref().is_none_or(is_due) {
            self.next = Some(facts.new_ca()?);
        }
        // The next CA has to be published before it signs.
        let is_published =
            |next: &CertificateWithKey| self.trusted.iter().any(|trusted| trusted == next.certificate());
        let is_trusted = |next: &mut CertificateWithKey| is_published(next) && (facts.may_sign)(next);
        if let Some(next) = self.next.take_if(is_trusted) {
            self.current = Some(next);
        }
        Ok(())
    }

    fn advance_certificate(&mut self, facts: &CertificateRotationInputs<'_>) -> anyhow::Result<()> {
        // If no node can verify the present certificate, the next CA signs early: a certificate that only some nodes trust is better than
        // none.
        let substitute = self.next.as_ref().filter(|_| !self.is_verifiable(facts.now));
        let Some(signer) = self.current.as_ref().or(substitute) else {
            return Ok(());
        };
        let is_good = |certificate: &CertificateWithKey| {
            !facts.is_due(certificate, YEAR)
                && facts
                    .issued_since
                    .is_none_or(|since| certificate.issued() >= since)
                && certificate.is_signed_by(signer.certificate(), facts.now)
                && certificate.has_names(facts.names)
        };
        if !self.certificate.as_ref().is_some_and(is_good) {
            // The clock of an earlier operator may have been ahead.
            let now = facts.issued_since.map_or(facts.now, |since| since.max(facts.now));
            self.certificate = Some(signer.issue(facts.purpose, facts.name, facts.names, now)?);
        }
        Ok(())
    }

    /// Whether a CA that is trusted, or will be, has signed the certificate.
    fn is_verifiable(&self, now: UnixSeconds) -> bool {
        let own = [&self.current, &self.next].into_iter().flatten();
        let mut cas = own
            .map(CertificateWithKey::certificate)
            .chain(self.trusted.iter().map(String::as_str));
        let certificate = self.certificate.as_ref();
        certificate.is_some_and(|certificate| cas.any(|ca| certificate.is_signed_by(ca, now)))
    }

    fn advance_trust(&mut self, facts: &CertificateRotationInputs<'_>) {
        let own = || [&self.current, &self.next].into_iter().flatten();
        let is_own = |trusted: &String| own().any(|own| own.certificate() == trusted);
        let is_signed = |certificate: &&CertificateWithKey| {
            let signer = self.current.as_ref();
            signer.is_some_and(|signer| certificate.is_signed_by(signer.certificate(), facts.now))
        };
        let certificate = self.certificate.as_ref().filter(is_signed);
        let is_complete = certificate.is_some_and(facts.is_used);
        let mut trusted: Vec<String> = self.trusted.clone();
        trusted.retain(|trusted| !is_complete || is_own(trusted));
        for own in own() {
            if !trusted.iter().any(|trusted| trusted == own.certificate()) {
                trusted.push(own.certificate().to_owned());
            }
        }
        // The oldest are dropped, but never a CA without which nodes or clients would reject the certificate.
        let signs = |trusted: &String| {
            let certificate = self.certificate.as_ref();
            certificate.is_some_and(|certificate| certificate.is_signed_by(trusted, facts.now))
        };
        let mut surplus = trusted.len().saturating_sub(TRUSTED_MAX);
        trusted.retain(|trusted| {
            let is_dropped = surplus > 0 && !is_own(trusted) && !signs(trusted);
            surplus -= usize::from(is_dropped);
            !is_dropped
        });
        self.trusted = trusted;
    }

    /// When clients or nodes first reject the certificate.
    pub fn expires(&self) -> Option<UnixSeconds> {
        let certificate = self.certificate.as_ref()?.expires();
        let ca = self.current.as_ref().map(CertificateWithKey::expires);
        Some(ca.map_or(certificate, |ca| ca.min(certificate)))
    }
}

#[cfg(test)]
mod tests {
    use super::super::certificate::DAY;
    use super::super::certificate::tests::NOW;
    use super::*;

    /// A cluster whose nodes trust and use what a test says.
    struct CertificateRotationFixture {
        set: CaAndNodeCertificates,
        now: UnixSeconds,
        names: Vec<String>,
        renew_before: Option<UnixSeconds>,
        issued_since: Option<UnixSeconds>,
        trusts: bool,
        uses: bool,
    }

    impl CertificateRotationFixture {
        fn new() -> Self {
            let mut world = Self {
                set: CaAndNodeCertificates::default(),
                now: NOW,
                names: vec!["*.demo-peers.shop.svc".into()],
                renew_before: None,
                issued_since: None,
                trusts: true,
                uses: true,
            };
            world.advance();
            world
        }

        /// Advances by a step; returns whether CAs, trust or certificate changed.
        fn advance(&mut self) -> (bool, bool, bool) {
            let facts = CertificateRotationInputs {
                name: "demo",
                purpose: CertificatePurpose::Member,
                names: &self.names,
                now: self.now,
                renew_before: self.renew_before,
                issued_since: self.issued_since,
                ca_age_max: YEAR,
                may_sign: &|_| self.trusts,
                is_used: &|_| self.uses,
            };
            let next = self.set.advance(&facts).unwrap();
            let last = std::mem::replace(&mut self.set, next);
            let set = &self.set;
            (
                (&last.current, &last.next) != (&set.current, &set.next),
                last.trusted != set.trusted,
                last.certificate != set.certificate,
            )
        }

        /// Whether nodes accept each other's certificate.
        fn works(&self) -> bool {
            let certificate = self.set.certificate.as_ref().unwrap();
            let mut trusted = self.set.trusted.iter();
            trusted.any(|trusted| certificate.is_signed_by(trusted, self.now))
        }
    }

    const UNCHANGED: (bool, bool, bool) = (false, false, false);

    #[test]
    fn a_new_cluster_has_everything_at_once_and_nothing_changes_for_a_year() {
        let mut world = CertificateRotationFixture::new();
        assert!(world.works() && world.set.next.is_none());
        assert_eq!(world.set.trusted.len(), 1);
        assert!(world.set.expires() >= Some(NOW + 10 * YEAR));
        for after in [1, 100 * DAY, YEAR - 1] {
            world.now = NOW + after;
            assert_eq!(world.advance(), UNCHANGED, "after {after} s");
        }
    }

    #[test]
    fn the_next_ca_signs_once_it_is_trusted() {
        for on_demand in [false, true] {
            let mut world = CertificateRotationFixture::new();
            let first = world.set.clone();
            world.trusts = false;
            world.uses = false;
            if on_demand {
                world.now = NOW + 10;
                world.renew_before = Some(world.now);
            } else {
                world.now = NOW + YEAR;
            }
            // The certificate is renewed at once, still by the present CA.
            assert_eq!(world.advance(), (true, true, true));
            assert_eq!(
                (world.set.current.clone(), world.set.trusted.len()),
                (first.current.clone(), 2)
            );
            assert!(world.works());
            assert_eq!(world.advance(), UNCHANGED, "it is not trusted yet");

            world.trusts = true;
            assert_eq!(world.advance(), (true, false, true));
            assert!(world.works() && world.set.next.is_none());
            assert_eq!(
                world.advance(),
                UNCHANGED,
                "some nodes use the previous certificate"
            );

            world.uses = true;
            assert_eq!(world.advance(), (false, true, false));
            assert!(world.works());
            assert!(!world.set.trusted.contains(&first.trusted[0]));
            assert_eq!(world.advance(), UNCHANGED);
        }
    }

    /// Nodes cannot know a CA that was created in the same moment.
    #[test]
    fn a_ca_is_published_before_it_signs() {
        let mut world = CertificateRotationFixture::new();
        world.now = NOW + YEAR;
        world.advance();
        assert!(world.set.next.is_some());
        world.advance();
        assert!(world.set.next.is_none() && world.works());
    }

    #[test]
    fn a_lost_ca_is_replaced_while_its_certificate_stays_in_use() {
        let mut world = CertificateRotationFixture::new();
        let certificate = world.set.certificate.clone();
        world.trusts = false;
        world.uses = false;
        world.set.current = None;
        assert_eq!(world.advance(), (true, true, false));
        assert_eq!(
            (world.set.trusted.len(), &world.set.certificate),
            (2, &certificate)
        );
        assert!(world.works());
        world.trusts = true;
        assert_eq!(world.advance(), (true, false, true));
        world.uses = true;
        world.advance();
        assert!(world.works() && world.set.trusted.len() == 1);
    }

    #[test]
    fn a_lost_certificate_and_lost_trust_are_replaced_at_once() {
        let mut world = CertificateRotationFixture::new();
        world.trusts = false;
        world.set.certificate = None;
        assert_eq!(world.advance(), (false, false, true));
        world.set.trusted.clear();
        assert_eq!(world.advance(), (false, true, false));
        assert!(world.works());
        // Only the list of trusted CAs is left.
        world.set.current = None;
        world.set.certificate = None;
        assert_eq!(world.advance(), (true, true, true));
        assert!(world.works());
    }

    #[test]
    fn a_certificate_is_renewed_for_another_name() {
        let mut world = CertificateRotationFixture::new();
        world.names.push("raft.example.com".into());
        assert_eq!(world.advance(), (false, false, true));
        world.names.pop();
        assert_eq!(world.advance(), UNCHANGED, "a name too many does no harm");
    }

    #[test]
    fn a_request_for_later_waits_for_its_time() {
        let mut world = CertificateRotationFixture::new();
        world.renew_before = Some(NOW + 100);
        assert_eq!(world.advance(), UNCHANGED);
        world.now = NOW + 100;
        assert_ne!(world.advance(), UNCHANGED);
    }

    #[test]
    fn repeated_losses_do_not_grow_the_list_of_trusted_cas_for_ever() {
        let mut world = CertificateRotationFixture::new();
        world.trusts = false;
        world.uses = false;
        for _ in 0..12 {
            world.set.current = None;
            world.set.next = None;
            world.advance();
        }
        assert_eq!(world.set.trusted.len(), TRUSTED_MAX);
        assert!(world.works(), "the signer of the certificate in use stays");
    }

    #[test]
    fn an_unverifiable_certificate_is_replaced_at_once() {
        let mut world = CertificateRotationFixture::new();
        world.trusts = false;
        world.uses = false;
        world.set.current = None;
        world.set.trusted.clear();
        assert_eq!(world.advance(), (true, true, true));
        assert!(world.works());
        assert_eq!(world.advance(), UNCHANGED);
        world.trusts = true;
        assert_eq!(world.advance(), (true, false, false));
        assert!(world.works());
    }

    #[test]
    fn a_clock_that_was_ahead_causes_a_single_renewal() {
        let mut world = CertificateRotationFixture::new();
        world.issued_since = Some(NOW + 600);
        assert_eq!(world.advance(), (false, false, true));
        assert!(world.works());
        assert_eq!(world.advance(), UNCHANGED);
    }
}
