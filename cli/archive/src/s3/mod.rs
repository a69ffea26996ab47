//! Archives in a bucket of S3, or of a store with the same protocol.

mod address;
mod bucket;
mod checked;
mod client;
mod container;
mod credentials;
mod failure;
mod profile;
mod settings;

pub(crate) use bucket::Bucket;
