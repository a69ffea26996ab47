//! Tools that know only the OpenAPI document.

use super::{NODE, example, log};
use processes::cluster::{Cluster, Options};
use processes::process::{self, Finished};
use processes::seed;
use std::fs;
use std::path::Path;
use test_support::requirements;

/// The number of random requests for each operation of the API, next to the boundary cases. Each run has another seed.
const EXAMPLES: &str = "20";

/// Runs a tool in a directory, and checks that it succeeds.
async fn run_in(directory: &Path, tool: &Path, arguments: &[&str]) -> Finished {
    let [directory, tool] = [directory, tool].map(|path| path.to_str().unwrap());
    let all = [&["-c", r#"cd "$0" && exec "$@""#, directory, tool], arguments].concat();
    let finished = process::run(Path::new("/bin/sh"), &all, b"").await;
    assert_eq!(
        finished.code,
        0,
        "{tool}: {}\n{}",
        finished.text(),
        finished.stderr.join("\n")
    );
    finished
}

#[test_support::test]
async fn schemathesis_finds_no_departure_from_the_document() {
    let schemathesis = requirements::binary("schemathesis");
    let (seed, _) = seed::announce("web::openapi::schemathesis_finds_no_departure_from_the_document");
    let cluster = Cluster::start(Options::with_default_timings().of(1)).await;
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("schemathesis.toml"),
        include_str!("schemathesis.toml"),
    )
    .unwrap();
    let document = format!("http://{}/openapi.json", cluster.address(1));
    let arguments = [
        "run",
        &document,
        "--seed",
        &seed.to_string(),
        "--max-examples",
        EXAMPLES,
    ];
    run_in(directory.path(), &schemathesis, &arguments).await;
    assert!(!log(&cluster).await.is_empty(), "no request was valid");
}

#[test_support::test]
async fn a_generated_typescript_client_compiles_and_submits() {
    let [generator, tsc, node] = ["openapi-typescript", "tsc", "node"].map(requirements::binary);
    let installed = generator.canonicalize().unwrap();
    let modules = installed
        .ancestors()
        .find(|path| path.join("openapi-fetch").is_dir());
    let modules =
        modules.unwrap_or_else(|| requirements::skip("openapi-fetch is not next to openapi-typescript"));
    let cluster = Cluster::start(Options::quick().of(1)).await;
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    std::os::unix::fs::symlink(modules, directory.join("node_modules")).unwrap();
    let address = format!("http://{}", cluster.address(1));
    // The second part fails to compile if the document leaves the types open.
    let client = example("ts", "createClient").replace(NODE, &address)
        + "// @ts-expect-error\nconst index: string = data.first_index;\n";
    fs::write(directory.join("client.ts"), client).unwrap();
    fs::write(directory.join("package.json"), r#"{"type": "module"}"#).unwrap();

    let document = format!("{address}/openapi.json");
    run_in(directory, &generator, &[&document, "--output", "raftlog.d.ts"]).await;
    let flags = [
        "--strict",
        "--skipLibCheck",
        "--module",
        "nodenext",
        "--target",
        "es2022",
        "client.ts",
    ];
    run_in(directory, &tsc, &flags).await;
    assert_eq!(run_in(directory, &node, &["client.js"]).await.text(), "1\n");
    assert_eq!(log(&cluster).await, ["hello"]);
}
