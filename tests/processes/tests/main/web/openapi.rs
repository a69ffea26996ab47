//! Tools that know only the OpenAPI document.

use super::{NODE, example, log, run_in};
use processes::cluster::{TestCluster, TestClusterConfig};
use processes::{http, seed};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use test_support::requirements;

/// The number of random requests for each operation of the API, next to the boundary cases. Each run has another seed.
const EXAMPLES: &str = "20";
/// The expected output of `generated.go` and `Generated.java`.
const PRINTED: &str = "appended 1 2 2\nCONDITION_FAILED 2\n1 true true\n2 false false\ncommitted 2\n";
/// Saves most of the time of a short run of Java.
const QUICK_START: &str = "-XX:TieredStopAtLevel=1";

/// Generates a client into `client`, from the document of a new cluster. Returns the cluster and its URL.
async fn generate(directory: &Path, language: &str, flags: &[&str]) -> (TestCluster, String) {
    let java = requirements::binary("java");
    let generator = requirements::installed("openapi_generator/openapi-generator-cli.jar");
    let cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(1)).await;
    let document = http::get(cluster.port(1), "/openapi.json").await.unwrap();
    fs::write(directory.join("openapi.json"), document.body).unwrap();
    let start = [QUICK_START, "-jar", generator.to_str().unwrap(), "generate"];
    let arguments = [
        &start[..],
        &["-i", "openapi.json", "-o", "client", "-g", language],
        flags,
    ]
    .concat();
    let log = run_in(directory, &java, &arguments).await.text();
    assert!(!log.contains(" ERROR "), "{log}");
    let url = format!("http://{}", cluster.address(1));
    (cluster, url)
}

#[test_support::test(Java)]
async fn a_generated_go_client_submits_and_reads() {
    let go = requirements::binary("go");
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let (_cluster, url) = generate(directory, "go", &["-p", "withGoMod=false"]).await;
    fs::write(
        directory.join("go.mod"),
        "module example.org/generated\n\ngo 1.27\n",
    )
    .unwrap();
    fs::write(directory.join("main.go"), include_str!("generated.go")).unwrap();
    assert_eq!(run_in(directory, &go, &["run", ".", &url]).await.text(), PRINTED);
}

/// Runs a class with the Java client of a library of the generator, and returns what it prints.
async fn run_java(library: &str, class: &str, source: &str) -> String {
    let [javac, java] = ["javac", "java"].map(requirements::binary);
    let jars = requirements::installed(&format!("openapi_generator/{library}/jars"));
    let classes = format!("{}/*:classes", jars.display());
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    let (_cluster, url) = generate(directory, "java", &["--library", library]).await;
    let file = format!("{class}.java");
    fs::write(directory.join(&file), source).unwrap();
    let quick_start = format!("-J{QUICK_START}");
    let flags = [
        &*quick_start,
        "-encoding",
        "UTF-8",
        "-d",
        "classes",
        "-cp",
        &classes,
    ];
    let sources = ["-sourcepath", "client/src/main/java", &file];
    run_in(directory, &javac, &[&flags[..], &sources].concat()).await;
    let printed = run_in(directory, &java, &[QUICK_START, "-cp", &classes, class, &url]).await;
    printed.text()
}

#[test_support::test(Java)]
async fn a_generated_java_client_submits_and_reads() {
    let printed = run_java("okhttp-gson", "Generated", include_str!("Generated.java")).await;
    assert_eq!(printed, PRINTED);
}

#[test_support::test(Java)]
async fn a_generated_spring_client_appends_declares_and_consumes() {
    let printed = run_java("restclient", "Spring", include_str!("Spring.java")).await;
    let expected = [
        "appended 1 2",
        "refused 412",
        "event 3",
        "read 3",
        "declared first [a/]",
        "updated 3 [a/]",
        "leased 1",
        "leased 2",
        "retried 0",
        "reset new",
        "reset {index=2}",
        "reset {time=2020-01-01T00:00:00.000000Z}",
    ];
    assert_eq!(printed.lines().collect::<Vec<_>>(), expected);
}

/// Puts into the schemas two rules that the document keeps from generators of clients: the type of a start, and that an optional field
/// of a request may be null. A nullable field would get a wrapper type in Go.
fn spell_out(document: &mut Value) {
    let schemas = document["components"]["schemas"].as_object_mut().unwrap();
    schemas["AnyStart"] = schemas["AnyStart"]["then"].clone();
    let requests = schemas
        .values_mut()
        .filter(|it| it["additionalProperties"] == false);
    for request in requests {
        let required = request["required"].as_array().cloned().unwrap_or_default();
        for (name, field) in request["properties"].as_object_mut().unwrap() {
            if !required.contains(&json!(name)) {
                *field = json!({"anyOf": [field, {"type": "null"}]});
            }
        }
    }
}

#[test_support::test]
async fn the_document_has_the_status_for_a_valid_filter_that_is_too_long_for_a_url() {
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
    let alternative = vec!["t".repeat(128); 8].join(",");
    let query = vec![format!("tags={alternative}"); 64].join("&");
    let refusal = http::get(cluster.port(1), &format!("/v1/operations?{query}")).await;
    assert_eq!(refusal.unwrap().status, 431);
    let served = http::get(cluster.port(1), "/openapi.json").await.unwrap();
    let document: Value = serde_json::from_str(&served.body).unwrap();
    assert!(document["paths"]["/v1/operations"]["get"]["responses"]["431"].is_object());
}

#[test_support::test]
async fn schemathesis_finds_no_departure_from_the_document() {
    let schemathesis = requirements::binary("schemathesis");
    let (seed, _) = seed::announce("web::openapi::schemathesis_finds_no_departure_from_the_document");
    let cluster = TestCluster::start(TestClusterConfig::with_default_timings().of(1)).await;
    let directory = tempfile::tempdir().unwrap();
    fs::write(
        directory.path().join("schemathesis.toml"),
        include_str!("schemathesis.toml"),
    )
    .unwrap();
    let served = http::get(cluster.port(1), "/openapi.json").await.unwrap();
    let mut document = serde_json::from_str(&served.body).unwrap();
    spell_out(&mut document);
    fs::write(directory.path().join("openapi.json"), document.to_string()).unwrap();
    let url = format!("http://{}", cluster.address(1));
    let arguments = [
        "run",
        "openapi.json",
        "--url",
        &url,
        "--seed",
        &seed.to_string(),
        "--max-examples",
        EXAMPLES,
        // Shrinking a large request takes longer than the test may, which would hide the failure.
        "--no-shrink",
    ];
    run_in(directory.path(), &schemathesis, &arguments).await;
    assert!(!log(&cluster).await.is_empty(), "no request was valid");
}

#[test_support::test]
async fn a_generated_typescript_client_submits_and_reads() {
    let [generator, tsc, node] = ["openapi-typescript", "tsc", "node"].map(requirements::binary);
    let installed = generator.canonicalize().unwrap();
    let modules = installed
        .ancestors()
        .find(|path| path.join("openapi-fetch").is_dir());
    let modules =
        modules.unwrap_or_else(|| requirements::skip("openapi-fetch is not next to openapi-typescript"));
    let cluster = TestCluster::start(TestClusterConfig::quick().of(1)).await;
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
    assert_eq!(
        run_in(directory, &node, &["client.js"]).await.text(),
        "1\n1 hello\n2 world\n"
    );
}
