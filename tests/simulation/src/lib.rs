//! Simulates whole clusters, including replicators, in a single thread under virtual time.
//!
//! Nodes, logs and replicators run their production code. Disks, networks, clocks and clients are simulated, with injected
//! faults. The seed determines the faults and their frequency ([`Options::draw`]), and every random choice during the run,
//! so a run is reproducible: the same seed gives the same [`Outcome::trace`].
//!
//! A run has two phases. In the first, faults occur, and no step may violate the [`invariants`]. In the second, faults end
//! for a majority, and all operations must be acknowledged and executed within a time limit.
//!
//! Each seed also runs the scheduler of the executors `http` and `exec` by itself, see [`run_delivery`], and likewise the core of
//! consumers, see [`run_consumers`]. Some seeds run a second cluster [with consumers](Options::with_consumers).
//! Those that keep all operations run another [with a course](Options::with_course). Some run one
//! [with erasures](Options::with_erasures).
//!
//! ```
//! use simulation::{Cluster, Options};
//!
//! let outcome = Cluster::new(Options::calm(7)).run();
//! assert_eq!(outcome.violation, None);
//! ```

mod calls;
mod client;
mod clock;
mod cluster;
mod consumers;
mod course;
pub mod coverage;
mod delivery;
mod disk;
mod distances;
mod durable;
mod erasures;
mod fault;
mod for_all;
mod happening;
pub mod invariants;
mod machine;
mod network;
mod options;
mod parking;
mod pod;
mod runner;
mod secrets;
mod seed;
mod submissions;
mod variation;
mod verdict;
mod wall_clocks;

pub use cluster::{Cluster, Commits, Outcome};
pub use consumers::{run_consumers, run_steered_consumers};
pub use course::Course;
pub use delivery::run_delivery;
pub use distances::Distances;
pub use fault::Fault;
pub use options::{History, Options};
pub use runner::{Failure, Summary, run_seeds};
pub use seed::run_seed;
pub use variation::Variation;
pub use verdict::{Verdict, Violation};
