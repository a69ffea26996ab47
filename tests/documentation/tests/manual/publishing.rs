//! The workflows and files that a release is made of, against what the manual says about them.

use std::collections::BTreeMap;
use std::fs;

use documentation::root;
use regex::Regex;
use serde_json::Value;

/// Each workflow, with the name of its file.
fn workflows() -> Vec<(String, Value)> {
    let files = fs::read_dir(root().join(".github/workflows")).unwrap();
    let read = |file: fs::DirEntry| {
        let workflow = serde_saphyr::from_str(&fs::read_to_string(file.path()).unwrap());
        (file.file_name().into_string().unwrap(), workflow.unwrap())
    };
    files.map(Result::unwrap).map(read).collect()
}

/// A certificate of Sigstore names the workflow that has the steps of the job. A stranger gets the same name by calling a reusable workflow.
#[test_support::test]
fn users_trust_only_a_workflow_that_no_stranger_can_call() {
    let page = fs::read_to_string(root().join("docs/start/install.md")).unwrap();
    let identity = Regex::new(r"--certificate-identity \S+/workflows/([^@]+)@refs/tags/").unwrap();
    let trusted = &identity.captures(&page).unwrap()[1];
    let mut signers = Vec::new();
    for (name, workflow) in workflows() {
        assert!(workflow["permissions"]["id-token"].is_null(), "{name}");
        let jobs = workflow["jobs"].as_object().unwrap().values();
        for job in jobs.filter(|job| job["permissions"]["id-token"] == "write") {
            assert!(job["uses"].is_null(), "{name} signs in a reusable workflow");
            let triggers: Vec<_> = workflow["on"].as_object().unwrap().keys().collect();
            assert_eq!(triggers, ["push"], "{name}");
            signers.push(name.clone());
        }
    }
    assert_eq!(signers, [trusted]);
}

#[test_support::test]
fn a_push_to_main_runs_the_checks() {
    let workflows: BTreeMap<String, Value> = workflows().into_iter().collect();
    let check = &workflows["check.yaml"];
    assert_eq!(check["on"]["push"]["branches"][0], "main");
    assert_eq!(check["jobs"]["check"]["uses"], "./.github/workflows/suites.yaml");
    let jobs = &workflows["suites.yaml"]["jobs"];
    assert_eq!(jobs["steps"]["with"]["command"], ".ci/run --steps");
    assert_eq!(jobs["parts"]["with"]["command"], ".ci/run ${{ matrix.part }}");
}

/// These directories are packaged without the rest of the repository, so a symbolic link would lead nowhere.
#[test_support::test]
fn each_package_has_a_copy_of_the_licence() {
    let licence = fs::read(root().join("LICENSE")).unwrap();
    for directory in [
        "charts/raft-operator",
        "sdk/go",
        "sdk/java",
        "sdk/python",
        "sdk/typescript",
    ] {
        let copy = root().join(directory).join("LICENSE");
        assert!(
            !copy.is_symlink() && fs::read(&copy).is_ok_and(|copy| copy == licence),
            "copy LICENSE to {directory}"
        );
    }
}
