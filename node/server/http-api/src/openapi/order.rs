//! Keeps the members of the document in their published order. Generated constructors take their arguments in the order of a schema's
//! properties, so another order would swap the arguments in users' code. A `Value` sorts its members.

use std::collections::BTreeMap;

use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

/// Writes the members of each object in the order that they have in `published`, and then the new ones.
pub(super) fn write_like(value: &Value, published: &str) -> String {
    serde_json::to_string_pretty(&OrderedJsonValue { value, published }).unwrap() + "\n"
}

/// The names and texts of an object's members, in their order. Other JSON has none.
pub(super) fn members(text: &str) -> Vec<(String, &str)> {
    let sorted: BTreeMap<String, &RawValue> = serde_json::from_str(text).unwrap_or_default();
    let mut members: Vec<_> = sorted
        .into_iter()
        .map(|(name, value)| (name, value.get()))
        .collect();
    // All values are slices of one text.
    members.sort_by_key(|(_, value)| value.as_ptr());
    members
}

/// The text of an object's member; empty if it is missing.
pub(super) fn member<'a>(text: &'a str, wanted: &str) -> &'a str {
    let found = members(text).into_iter().find(|(name, _)| name == wanted);
    found.map_or("", |(_, value)| value)
}

struct OrderedJsonValue<'a> {
    value: &'a Value,
    published: &'a str,
}

impl Serialize for OrderedJsonValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Value::Object(object) = self.value else {
            return self.value.serialize(serializer);
        };
        let mut order = members(self.published);
        for name in object.keys() {
            if order.iter().all(|(known, _)| known != name) {
                order.push((name.clone(), ""));
            }
        }
        serializer.collect_map(order.into_iter().filter_map(|(name, published)| {
            let value = object.get(&name)?;
            Some((name, Self { value, published }))
        }))
    }
}
