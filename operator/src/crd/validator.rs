//! Applies the validation rules of a CRD in tests, as the API server does.

use kube::CustomResourceExt;
use kube_cel::{CompiledSchema, Validator, compile_schema};
use serde::Serialize;
use serde_json::json;

use super::manifest::tests::schema;

/// The compiled rules of one kind in the manifest.
pub(super) struct CrdValidator {
    schema: CompiledSchema,
    validator: Validator,
}

impl CrdValidator {
    pub(super) fn of<K: CustomResourceExt>() -> Self {
        Self {
            schema: compile_schema(&schema::<K>()),
            validator: Validator::new(),
        }
    }

    /// The messages of the rules that an object, or its change from `old`, violates. It is empty for a valid object.
    pub(super) fn rejection<T: Serialize>(&self, new: &T, old: Option<&T>) -> String {
        let old = old.map(|old| json!(old));
        let checked = self
            .validator
            .validate_compiled(&self.schema, &json!(new), old.as_ref());
        checked.map_or_else(|errors| errors.to_string(), |()| String::new())
    }
}
