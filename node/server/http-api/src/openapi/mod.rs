//! Generates `openapi.json` from the `model`. A node serves the file that is checked in, so only tests compile this module.
//!
//! `operations` and `problems` have the prose, and `builder` joins it with the model. `schemas` and `parameters` describe the types that
//! parse themselves. `order` writes the file.

mod builder;
mod operations;
mod order;
mod parameters;
mod problems;
pub(crate) mod schemas;
mod tests;

pub(crate) use parameters::ParameterSchema;

/// The text of the document.
fn generate() -> String {
    let mut api = builder::OpenApiBuilder::new();
    operations::describe(&mut api);
    order::write_like(&api.finish(), crate::api::OPENAPI)
}
