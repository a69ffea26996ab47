//! Access rules: which clients may call which methods.
//!
//! A [`AccessGuard`] protects all services of a port. It determines the identity of a call, from a certificate, a token of a Kubernetes
//! ServiceAccount, or the identity that another member forwards, and rejects calls without the necessary [`Permission`]. The
//! [`Protection`] of a server decides what clients may do without rules.
//!
//! A rule with `prefixes` limits a client to some subjects. [`TABLE`] says which calls such a client may make at all. Their services then
//! check the request once: by its [`PrefixAccessLimits`] on the way into the log, and by its [`ReadAuthorizer`] on the way out.

mod audit;
mod call;
mod consumers;
mod exposure;
mod forwarded;
mod guard;
mod identity;
mod layer;
mod limits;
mod method;
mod permit;
mod prefixes;
mod reader;
mod rejections;
mod rules;
mod server_flags;
mod session_owners;
pub mod status;
mod table;
mod token;

pub use audit::{ForceFlag, audit_erasure};
pub use consumers::audit_consumer;
pub use exposure::{ExposureError, Protection, ServerAddress};
pub use forwarded::add_identity;
pub use guard::{AccessGuard, AccessLoadError};
pub use identity::CallerIdentity;
pub use layer::{AccessGuardLayer, AccessGuardService};
pub use limits::PrefixAccessLimits;
pub use method::{RequiredAccess, required_access};
pub use permit::AccessPermit;
pub use reader::{AuthorizedReadScope, ReadAuthorizer};
pub use rules::{AccessFileError, AccessRules, Permission};
pub use server_flags::{
    NodeSecurityFlags, ReplicatorSecurityFlags, SecurityFlags, SecurityFlagsError, ServerAddresses,
    ServerSecurity,
};
pub use session_owners::SessionOwners;
pub use table::{GrpcMethodAccessSpec, LimitedClientAccess, TABLE};
