//! The guide to a state machine in Python, typed into one shell, with a wheel that is built from a copy of the SDK.
//!
//! pip would download the dependencies. So the wheel is installed next to those of the interpreter, unless `RAFT_TEST_REAL_BUILD` is set.

use std::fs;

use processes::python::PythonInterpreter;
use regex::Regex;

use crate::commands::{blocks, network, run};

const PAGE: &str = "docs/guides/python.md";

#[test_support::test]
fn commands_of_the_python_guide_pass_and_print_what_their_comments_say() {
    let python = PythonInterpreter::find();
    let blocks = blocks(PAGE);
    let install = if std::env::var_os("RAFT_TEST_REAL_BUILD").is_some() {
        blocks[1].clone()
    } else {
        format!(
            r#"'{0}' -m pip install --quiet --no-index --no-deps --no-build-isolation --target site "$RAFTLOG/sdk/python"
            test -f site/raftlog/py.typed && test -f site/raftlog/v1/operations_pb2.pyi || exit 1
            mkdir bin && printf '#!/bin/sh\nPYTHONPATH=%s exec %s "$@"\n' "$PWD/site" '{0}' > bin/python3
            chmod +x bin/python3 && PATH="$PWD/bin:$PATH"
            "#,
            python.interpreter()
        )
    };
    let directory = tempfile::tempdir().unwrap();
    let temporary = directory.path().display();
    // The copy is gone when the package is used.
    let setup = format!(
        r#"export TMPDIR='{temporary}'
        {}mkdir -p copy/sdk && cp -RL "$RAFTLOG/sdk/python" copy/sdk && RAFTLOG="$PWD/copy"
        {install}rm -r copy
        {{ declare -p PATH; printf 'cd %q\n' "$PWD"; }} > '{temporary}/state'"#,
        blocks[0]
    );
    run(PAGE, &setup);
    let _network = network();
    let rest = blocks[2..].concat();
    run(
        PAGE,
        &format!(". '{temporary}/state'\nexec > '{temporary}/output'\n{rest}"),
    );

    let output = fs::read_to_string(directory.path().join("output")).unwrap();
    let comments = Regex::new(r"(?m)^ *print\(.*  # (.*)$").unwrap();
    let promised: Vec<&str> = comments
        .captures_iter(&rest)
        .map(|found| found.get(1).unwrap().as_str())
        .collect();
    let printed: Vec<&str> = output.lines().filter(|line| promised.contains(line)).collect();
    assert_eq!((printed.len(), &printed), (5, &promised), "{output}");
}
