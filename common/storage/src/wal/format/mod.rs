//! The bytes of the log on disk; the tables are in the documentation of the crate.

mod batch;
mod item;
mod segment;

pub(crate) use batch::*;
pub(crate) use item::*;
pub(crate) use segment::*;

/// The version of everything in this directory.
pub const FORMAT_VERSION: u32 = 2;
