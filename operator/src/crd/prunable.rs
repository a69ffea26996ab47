//! Derives the fields of a RaftCluster that the API server prunes when a rollback installs the CRD of a release.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::{RaftCluster, manifest};

/// Each line has the path of a field, and the released commits whose CRD has that field. It lists only the releases that the operator can
/// be rolled back to. A test below generates the file.
const RELEASED_FIELDS: &str = include_str!("released_fields.txt");

/// The paths below `spec` of the fields that a released CRD prunes, and that a user can give again. A list counts as one field.
#[cfg(not(test))]
pub static PRUNABLE: LazyLock<Vec<String>> =
    LazyLock::new(|| prunable(&manifest::fields::<RaftCluster>()["spec"], RELEASED_FIELDS));

/// Tests imagine a release that lacks these fields, so that they do not depend on which fields are new.
#[cfg(test)]
pub static PRUNABLE: LazyLock<Vec<String>> = LazyLock::new(|| {
    let fields = [
        "access",
        "allowErasure",
        "archive",
        "archive.eraseAfter",
        "bootstrap.archive.erase",
        "bootstrap.archive.ignoreErasures",
        "bootstrap.archive.ignoreExpiry",
        "env",
        "replicator.executor.http.signingSecretName",
        "tls",
    ];
    fields.map(str::to_owned).into()
});

fn prunable(spec: &Value, released_fields: &str) -> Vec<String> {
    let releases = releases_by_field(released_fields);
    let mut fields = fields("spec", spec);
    // A release that lacks the parent too prunes the parent, which then stands for all of its fields.
    fields.retain(|path, _| {
        path.rsplit_once('.')
            .is_some_and(|(parent, _)| releases.get(parent) != releases.get(path.as_str()))
    });
    // A field with a default is never missing, and `bootstrap` cannot be added to a cluster that exists.
    fields.retain(|path, schema| schema.get("default").is_none() && path != "spec.bootstrap");
    let paths = fields.keys().filter_map(|path| path.strip_prefix("spec."));
    paths.map(str::to_owned).collect()
}

fn releases_by_field(released_fields: &str) -> BTreeMap<&str, &str> {
    released_fields
        .lines()
        .filter_map(|line| line.split_once(' '))
        .collect()
}

/// The schemas of a field and of all fields within it, by their paths.
fn fields<'a>(path: &str, schema: &'a Value) -> BTreeMap<String, &'a Value> {
    let mut found = BTreeMap::from([(path.to_owned(), schema)]);
    for (name, property) in schema["properties"].as_object().into_iter().flatten() {
        found.extend(fields(&format!("{path}.{name}"), property));
    }
    found
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::process::Command;
    use std::{env, fs};

    use serde_json::json;

    use super::*;

    #[test]
    fn a_field_is_prunable_if_a_release_has_only_its_parent() {
        let released = "spec a b\nspec.old a b\nspec.later b\nspec.later.part b\n";
        let spec = json!({"properties": {
            "old": {},
            "later": {"properties": {"part": {}, "new": {}}},
            "new": {"properties": {"part": {}}},
            "defaulted": {"default": 1},
            "bootstrap": {},
        }});
        assert_eq!(prunable(&spec, released), ["later", "later.new", "new"]);
    }

    #[test]
    fn the_crd_has_every_released_field() {
        let current = manifest::fields::<RaftCluster>();
        let current = fields("spec", &current["spec"]);
        for path in releases_by_field(RELEASED_FIELDS).into_keys() {
            assert!(current.contains_key(path), "{path}");
        }
    }

    /// Released CRDs never change, so only the generation needs git and the history.
    #[test]
    fn the_fields_of_the_last_release_are_recorded() {
        let operator = Path::new(env!("CARGO_MANIFEST_DIR"));
        let last = fs::read_to_string(operator.join("../tests/released/last")).unwrap();
        let commits = [last.trim().to_owned()];
        if env::var_os("RAFT_GENERATE").is_some() {
            fs::write(operator.join("src/crd/released_fields.txt"), generate(&commits)).unwrap();
            return;
        }
        assert_eq!(
            releases_by_field(RELEASED_FIELDS)["spec"],
            commits.join(" "),
            "run: RAFT_GENERATE=1 cargo test -p raft-operator --lib prunable"
        );
    }

    fn generate(commits: &[String]) -> String {
        let mut releases: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for commit in commits {
            for path in fields("spec", &released_spec(commit)).into_keys() {
                releases.entry(path).or_default().push(commit);
            }
        }
        releases
            .iter()
            .map(|(path, commits)| format!("{path} {}\n", commits.join(" ")))
            .collect()
    }

    fn released_spec(commit: &str) -> Value {
        let file = format!("{commit}:operator/crd.yaml");
        let shown = Command::new("git").args(["show", &file]).output().unwrap();
        assert!(
            shown.status.success(),
            "{}",
            String::from_utf8_lossy(&shown.stderr)
        );
        let text = String::from_utf8(shown.stdout).unwrap();
        let cluster: Value = serde_saphyr::from_str(text.split("\n---\n").next().unwrap()).unwrap();
        cluster.pointer(manifest::PROPERTIES).unwrap()["spec"].clone()
    }
}
