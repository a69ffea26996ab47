//! Finds the stored values that a restore has dropped. The SDKs for Go and Python have the same rules.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// Further names as in [`State::ACCEPT_DROPPED`](crate::State::ACCEPT_DROPPED), separated by commas.
const ACCEPT_VARIABLE: &str = "STATE_MACHINE_ACCEPT_DROPPED";
/// The limits of the protocol.
const DROPPED_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;

/// The fields that have to be reported.
pub(crate) fn unaccepted(fields: &[String], by_program: &[&str]) -> Vec<String> {
    let variable = std::env::var(ACCEPT_VARIABLE).unwrap_or_default();
    let by_variable = variable.split([',', ' ']).filter(|name| !name.is_empty());
    let accepted: Vec<&str> = by_variable.chain(by_program.iter().copied()).collect();
    let is_accepted = |name: &str| accepted.contains(&"*") || accepted.contains(&name);
    let names: BTreeSet<String> = fields
        .iter()
        .filter(|field| !is_accepted(field))
        .map(|field| name_of(field))
        .filter(|name| !is_accepted(name))
        .collect();
    names.into_iter().take(DROPPED_MAX).collect()
}

fn name_of(field: &str) -> String {
    let field = if field.is_empty() { "_" } else { field };
    let mut name = field.replace(|it: char| !it.is_ascii_alphanumeric() && !".-".contains(it), "_");
    name.truncate(NAME_BYTES_MAX);
    name
}

/// Compares a stored state with the restored state. Empty values do not count, and neither do values that have moved to another place.
pub(crate) fn fields(stored: &RawValue, restored: &RawValue) -> Vec<String> {
    let mut moved: HashMap<String, usize> = HashMap::new();
    each_difference(restored, Some(stored), "state", &mut |field, part| {
        let FlattenedJson { values, keys } = FlattenedJson::of(field, part);
        for text in values.into_iter().chain(keys) {
            *moved.entry(text).or_default() += 1;
        }
    });
    let mut fields = Vec::new();
    each_difference(stored, Some(restored), "state", &mut |field, part| {
        if is_empty(part) {
            return;
        }
        let FlattenedJson { values, keys } = FlattenedJson::of(field, part);
        for text in if values.is_empty() { keys } else { values } {
            match moved.get_mut(&text) {
                Some(count) if *count > 0 => *count -= 1,
                _ => return fields.push(field.to_owned()),
            }
        }
    });
    fields
}

/// Visits the parts of `own` that `other` does not have at the same place. It decodes a level at a time, to save memory.
fn each_difference(
    own: &RawValue,
    other: Option<&RawValue>,
    field: &str,
    visit: &mut dyn FnMut(&str, &Value),
) {
    if other.is_some_and(|other| other.get() == own.get()) {
        return;
    }
    if let Some((fields, others)) = both::<BTreeMap<String, &RawValue>>(own, other)
        && !fields.is_empty()
    {
        for (name, value) in fields {
            each_difference(value, others.get(&name).copied(), &name, visit);
        }
    } else if let Some((items, others)) = both::<Vec<&RawValue>>(own, other)
        && items.len() == others.len()
    {
        for (item, other) in items.into_iter().zip(others) {
            each_difference(item, Some(other), field, visit);
        }
    } else if let Ok(part) = serde_json::from_str(own.get()) {
        visit(field, &part);
    }
}

fn both<'a, T: Deserialize<'a>>(own: &'a RawValue, other: Option<&'a RawValue>) -> Option<(T, T)> {
    let other = serde_json::from_str(other?.get()).ok()?;
    Some((serde_json::from_str(own.get()).ok()?, other))
}

/// The information in a part of a state, without its structure.
#[derive(Default)]
struct FlattenedJson {
    values: Vec<String>,
    /// The keys of empty values. In a set, they are all the information.
    keys: Vec<String>,
}

impl FlattenedJson {
    fn of(key: &str, value: &Value) -> Self {
        let mut content = Self::default();
        content.add(key, value);
        content
    }

    fn add(&mut self, key: &str, value: &Value) {
        match value {
            _ if is_empty(value) => self.keys.push(key.to_lowercase()),
            Value::Object(fields) => fields.iter().for_each(|(name, inner)| self.add(name, inner)),
            Value::Array(items) => items.iter().for_each(|inner| self.add("", inner)),
            Value::String(text) => self.values.push(text.clone()),
            Value::Number(number) => self.values.extend(number.as_f64().map(|it| it.to_string())),
            Value::Bool(_) | Value::Null => self.values.push(value.to_string()),
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::value::to_raw_value;

    use super::*;

    #[test]
    fn only_lost_values_count_as_dropped() {
        let cases: Value = serde_json::from_str(include_str!("../../../upgrades.json")).unwrap();
        for case in cases["restores"].as_array().unwrap() {
            let [stored, restored] = ["stored", "restored"].map(|name| to_raw_value(&case[name]).unwrap());
            let found = unaccepted(&fields(&stored, &restored), &[]);
            assert_eq!(Value::from(found), case["dropped"], "{case}");
        }
    }
}
