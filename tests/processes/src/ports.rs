//! Reserves TCP ports for a test, so that neither parallel tests nor outgoing connections use them.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener};

/// Below the range that the kernel hands to outgoing connections (32768 and up unless reconfigured).
const FIRST: u16 = 10_000;
const LAST: u16 = 32_000;

/// The number of ports in a block.
pub const BLOCK: u16 = 50;

/// A block of ports, reserved until it is dropped. A restarted process can use its old port again.
#[derive(Debug)]
pub struct ReservedPorts {
    base: u16,
    /// An abstract socket for each block, with the block in its name. It is exclusive within the network namespace,
    /// like the ports, and disappears with the process that holds it.
    _claims: Vec<UnixListener>,
}

impl ReservedPorts {
    /// Claims a free block.
    ///
    /// # Panics
    /// When every block is taken.
    pub fn claim() -> Self {
        Self::claim_with(&[])
    }

    /// Claims a free block, and the blocks at these distances above it (multiples of [`BLOCK`]).
    ///
    /// # Panics
    /// When there are no such blocks.
    pub fn claim_with(distances: &[u16]) -> Self {
        let highest = distances.iter().max().copied().unwrap_or_default();
        let blocks = (LAST - FIRST - highest) / BLOCK;
        // Parallel test processes start their search at different positions.
        let start = u16::try_from(std::process::id() % u32::from(blocks)).expect("less than a u16");
        (0..blocks)
            .map(|step| FIRST + (start + step) % blocks * BLOCK)
            .find_map(|base| Self::try_claim(base, distances))
            .expect("no block of free ports: are other test runs hanging?")
    }

    fn try_claim(base: u16, distances: &[u16]) -> Option<Self> {
        let blocks = std::iter::once(&0)
            .chain(distances)
            .map(|distance| base + distance);
        let claims: Option<Vec<UnixListener>> = blocks.map(claim_block).collect();
        claims.map(|claims| Self {
            base,
            _claims: claims,
        })
    }

    /// The port at `offset` in the block.
    ///
    /// # Panics
    /// Beyond the block.
    pub fn at(&self, offset: u16) -> u16 {
        assert!(
            offset < BLOCK,
            "port offset {offset} is beyond the block of {BLOCK}"
        );
        self.base + offset
    }
}

fn claim_block(base: u16) -> Option<UnixListener> {
    let name = SocketAddr::from_abstract_name(format!("raftlog-test-ports-{base}")).ok()?;
    let claim = UnixListener::bind_addr(&name).ok()?;
    let free = (base..base + BLOCK).all(test_support::port::is_free);
    free.then_some(claim)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use test_support::wait::eventually_within;

    use super::*;

    const WAIT_TIMEOUT: Duration = Duration::from_secs(10);

    #[test]
    fn blocks_never_overlap() {
        let held: Vec<ReservedPorts> = (0..8).map(|_| ReservedPorts::claim()).collect();
        let mut bases: Vec<u16> = held.iter().map(|ports| ports.at(0)).collect();
        bases.sort_unstable();
        assert!(
            bases.windows(2).all(|pair| pair[1] - pair[0] >= BLOCK),
            "{bases:?}"
        );
    }

    #[test]
    fn a_claimed_block_is_unavailable_until_it_is_dropped() {
        let held = ReservedPorts::claim();
        let base = held.at(0);
        assert!(ReservedPorts::try_claim(base, &[]).is_none());
        drop(held);
        // A parallel test may hold it for a moment.
        eventually_within(WAIT_TIMEOUT, "the block to be free", || {
            let claimed = ReservedPorts::try_claim(base, &[]);
            claimed.ok_or_else(|| format!("{base} is claimed"))
        });
    }
}
