mod consumers;
mod findings;
pub(crate) mod fixture;
mod history;
mod situation;
