//! Tables of the fields of a custom resource, from the schema of its CRD.

use serde_json::Value;

use crate::cell;

/// Fields with these names have types of Kubernetes, whose own reference describes their parts.
const KUBERNETES_TYPES: [(&str, &str); 9] = [
    ("affinity", "Affinity"),
    ("conditions", "Condition"),
    ("env", "EnvVar"),
    ("envFrom", "EnvFromSource"),
    ("livenessProbe", "Probe"),
    ("pullSecrets", "LocalObjectReference"),
    ("startupProbe", "Probe"),
    ("tolerations", "Toleration"),
    ("topologySpreadConstraints", "TopologySpreadConstraint"),
];
const HEADER: &str = "| field | type | meaning |\n| --- | --- | --- |\n";

/// A section for the spec of a kind, and one for its status. `schemas` has the schemas of both.
///
/// # Errors
/// When a field has no description.
pub fn tables(kind: &str, schemas: &Value) -> Result<String, String> {
    let spec = rows("spec", &schemas["spec"])?;
    let status = rows("status", &schemas["status"])?;
    Ok(format!(
        "## {kind} spec\n\n{HEADER}{spec}\n## {kind} status\n\n{HEADER}{status}"
    ))
}

/// A row for each field below `path`, at any depth.
fn rows(path: &str, schema: &Value) -> Result<String, String> {
    if let Some(items) = schema.get("items") {
        return rows(&format!("{path}[]"), items);
    }
    let mut text = String::new();
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        let meaning = field["description"].as_str();
        let meaning =
            meaning.ok_or_else(|| format!("{path} has no description: give its field a comment"))?;
        let mut meaning = meaning.to_owned();
        let mut required = schema["required"].as_array().into_iter().flatten();
        if path.starts_with("spec.") {
            if required.any(|other| other.as_str() == Some(name.as_str())) {
                meaning += " **Required.**";
            }
            // The default of an object only repeats those of its fields.
            if let Some(default) = field.get("default").filter(|default| !default.is_object()) {
                meaning += &format!(" Default: {}.", literal(default));
            }
        }
        let foreign = KUBERNETES_TYPES
            .into_iter()
            .find(|(known, _)| *known == name.as_str());
        let foreign = foreign.map(|(_, kind)| kind);
        text += &format!(
            "| `{path}` | {} | {} |\n",
            type_of(field, foreign),
            cell(&meaning)
        );
        if foreign.is_none() {
            text += &rows(&path, field)?;
        }
    }
    Ok(text)
}

/// The type in words. `foreign` is the type of Kubernetes that the field or its items have, if any.
fn type_of(schema: &Value, foreign: Option<&str>) -> String {
    if let Some(items) = schema.get("items") {
        return format!("list of {}", type_of(items, foreign));
    }
    if let Some(kind) = foreign {
        return format!("Kubernetes `{kind}`");
    }
    if let Some(values) = schema.get("additionalProperties") {
        return format!("map of {}", type_of(values, None));
    }
    if let Some(choices) = schema["enum"].as_array() {
        // Some fields also accept false, only because YAML reads an unquoted Off as that.
        let words = choices.iter().filter(|choice| choice.is_string());
        return words.map(literal).collect::<Vec<_>>().join(" or ");
    }
    let kind = schema["type"].as_str().unwrap_or("integer or string");
    match (schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
        (Some(min), Some(max)) => format!("{kind} from {min} to {max}"),
        (Some(min), None) => format!("{kind} from {min}"),
        (None, _) => kind.to_owned(),
    }
}

fn literal(value: &Value) -> String {
    match value.as_str() {
        Some(text) if !text.is_empty() => format!("`{text}`"),
        _ => format!("`{value}`"),
    }
}

#[cfg(test)]
mod tests {
    use raft_operator::crd::{RaftCluster, manifest};

    use super::*;

    #[test]
    fn fields_at_any_depth_are_listed_with_type_and_default() {
        let text = tables("RaftCluster", &manifest::fields::<RaftCluster>()).unwrap();
        for (start, end) in [
            ("| `spec.replicas` | integer from 1 to 9 |", "Default: `3`. |"),
            ("| `spec.log.format` | `plain` or `json` |", "Default: `plain`. |"),
            (
                "| `spec.volumes[].secret.secretName` | string |",
                "**Required.** |",
            ),
            ("| `spec.tolerations` | list of Kubernetes `Toleration` |", ". |"),
            ("| `status.members[].disk.filling` | boolean |", ". |"),
        ] {
            let row = text.lines().find(|row| row.starts_with(start));
            assert!(row.is_some_and(|row| row.ends_with(end)), "{start}: {row:?}");
        }
        assert!(!text.contains("spec.affinity."));
    }
}
