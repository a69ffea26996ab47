//! The guide to Java, typed into one shell, with a jar that is built from a copy of the SDK.

use test_support::requirements;

use crate::commands::{network, run, script_with_checks};

const PAGE: &str = "docs/guides/java.md";
const INSTALL: &str = "mvn --quiet --file sdk/java ";
/// The last command that needs the registry.
const BUILD: &str = "\nmvn --quiet package\n";
/// The slow statement of the mailer, and the command that stops the service meanwhile.
const SEND: &str = "Thread.sleep(";
const STOP: &str = "kill $shop\n";
/// Keeps the SDK of the checkout out of the user's local repository.
const REPOSITORY: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/maven");

#[test_support::test(Java)]
#[ignore = "needs Maven"]
fn commands_of_the_java_guide_pass_and_a_handler_finishes_after_sigterm() {
    for tool in ["javac", "mvn", "curl", "jq"] {
        requirements::binary(tool);
    }
    let directory = tempfile::tempdir().unwrap();
    let temporary = directory.path().display();
    let copy = "git ls-files -z sdk/java | xargs -0 cp --parents -t \"$TMPDIR\"\ncd \"$TMPDIR\"\n";
    let commands = insert_before(&script_with_checks(PAGE), INSTALL, copy);
    // The handler is still running at the signal, however slow the shell is.
    let hold = r#"while (!new java.io.File("signalled").exists()) Thread.sleep(10); "#;
    let commands = insert_before(&commands, SEND, hold);
    let (setup, rest) = commands.split_once(BUILD).unwrap();
    let (start, end) = rest.split_once(STOP).unwrap();

    let environment = format!(
        "export TMPDIR='{temporary}' JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1
        mvn() {{ command mvn --batch-mode '-Dmaven.repo.local={REPOSITORY}' \"$@\"; }}"
    );
    let tested = "grep 'Tests run: 1,' target/surefire-reports/shop.ShopTest.txt";
    let save = "ln -s \"$PWD\" \"$TMPDIR/shop\"\ndeclare -p PATH > state";
    // The SDK of an earlier run would hide an outdated version in the guide.
    let uninstall = format!("rm -rf '{REPOSITORY}/io/raftlog'");
    let script = format!("{environment}\n{uninstall}\n{setup}{BUILD}{tested}\n{save}");
    run(PAGE, &script);

    let _network = network();
    let restore = "cd -P \"$TMPDIR/shop\"\n. ./state\ntrap 'cat shop.log' EXIT";
    let script = format!("{environment}\n{restore}\n{start}{STOP}touch signalled\n{end}");
    run(PAGE, &script);
}

fn insert_before(script: &str, marker: &str, text: &str) -> String {
    assert_eq!(script.matches(marker).count(), 1, "{marker} in {PAGE}");
    script.replace(marker, &format!("{text}{marker}"))
}
