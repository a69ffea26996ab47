//! The services of the host that a process needs: signals, exit codes, threads, the clocks, the host name and the space on a volume.

pub mod clock;
pub mod embedded;
pub mod exit;
pub mod heap;
pub mod hostname;
pub mod memory;
pub mod quantity;
pub mod signals;
pub mod systemd;
pub mod termination;
pub mod volume;
pub mod workers;
