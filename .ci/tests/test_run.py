"""The real scripts and the real cargo, in a small project with suites of its own."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

FILES = {
    ".gitignore": "target\nCargo.lock\n",
    "Cargo.toml": '[package]\nname = "small"\nedition = "2024"\n[dependencies]\nitoa = "1"\n',
    "src/lib.rs": "",
    "input": "",
    "tests/released/last": "",
    ".ci/parts.toml": "[check]\nminutes = 1\ninputs = ['input']\n",
    ".ci/suites.sh": 'can_run_here() { true; }\nstep_check() { eval "$CHECK"; echo checked; }\n',
}
# Each of two binaries waits for the other, so they end only if they run at the same time.
MEETING = """#[test] fn meets() {
    std::fs::File::create_new(module_path!()).unwrap();
    while !["one", "two"].iter().all(|name| std::fs::exists(name).unwrap()) { std::thread::yield_now() }
    assert_ne!(std::env::var("FAILING").unwrap(), module_path!());
}"""
PATIENCE_SECONDS = 1800


class Run(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.checkout = self.root / "first checkout"
        shutil.copytree(".ci", self.checkout / ".ci")
        for name, text in FILES.items():
            self.write(name, text)
        self.shell("cargo generate-lockfile --offline && git init && git add .")
        self.shell("git -c user.name=test -c user.email=test@localhost commit -m First")

    def write(self, name, text):
        (self.checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (self.checkout / name).write_text(text)

    def shell(self, command, code=0):
        defaults = {
            "CI_CACHE": str(self.root / "cache"),
            "CI_MINUTES": "75",
            "CHECK": "",
        }
        finished = subprocess.run(
            ["bash", "-c", command],
            cwd=self.checkout,
            env=os.environ | defaults,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PATIENCE_SECONDS,
            check=False,
        )
        self.assertEqual(finished.returncode, code, finished.stdout)
        return finished.stdout

    def clone(self):
        self.shell("git clone . ../second && cp Cargo.lock ../second")
        self.checkout = self.root / "second"

    def assert_outstanding(self):
        self.assertRegex(self.shell(".ci/run --list"), r"\ncheck .* outstanding")

    def test_a_part_is_repeated_only_when_its_inputs_change(self):
        self.assertIn("checked", self.shell(".ci/run --parts"))
        self.clone()
        self.write("unrelated", "")
        self.assertNotIn("checked", self.shell(".ci/run --parts"))
        self.assertRegex(self.shell(".ci/run --list"), r"\ncheck .* passed")
        self.write("input", "changed")
        self.assertIn("checked", self.shell(".ci/run --parts"))

    def test_a_failure_ends_the_run_and_revokes_a_pass(self):
        self.assertNotIn("checked", self.shell("CHECK=false .ci/run --parts", code=1))
        self.shell(".ci/run check")
        self.shell("CHECK=false .ci/run check", code=1)
        self.assert_outstanding()

    def test_a_narrowed_or_disturbed_run_is_no_pass(self):
        self.shell("RAFT_TEST_BUGS=one .ci/run check")
        self.assert_outstanding()
        self.shell("CHECK='echo >input' .ci/run check && git checkout input")
        self.assert_outstanding()

    def test_a_part_that_does_not_fit_is_skipped(self):
        output = self.shell("CI_MINUTES=1 .ci/run --parts")
        self.assertTrue(output.endswith("\n0 passed, 0 failed, 1 skipped\n"), output)
        self.assert_outstanding()

    def test_a_part_is_stopped_at_the_time_limit(self):
        # The part has two seconds, however long the start has taken.
        script = """set -eu; shared=missing; for name in report cluster schedule; do . .ci/$name.sh; done
            mkdir -p $logs
            fail() { echo "$1"; return 1; }
            run_once() { run_step check; }
            step_check() { sleep infinity & eval "$CHECK"; wait; }
            seconds_for() { echo 1; }
            unset SECONDS; SECONDS=0 limit_minutes=1 closing_seconds=58
            hang_margin_seconds=${MARGIN-60}
            # The time limit begins only after the step has printed something.
            timeout() { until [ -s $logs/check.log ]; do sleep 0.1; done; command timeout "$@"; }
            to_stop echo the cluster stops
            run_if_it_fits check
            cat "$scratch/skipped"
        """
        for variables, code, words in [
            ("CHECK=echo", 0, "SKIPPED, as it was stopped"),
            ("CHECK=echo MARGIN=0", 1, "check hangs"),
            ("CHECK='echo test a ... FAILED'", 1, "had a failure"),
            ("CHECK=false", 1, "had a failure"),
            ("CHECK='local name; false'", 1, "had a failure"),
        ]:
            output = self.shell(f"{variables}; {script}", code)
            self.assertIn("the cluster stops", output)
            self.assertIn(words, output)

    def test_a_tool_is_installed_again_after_a_failure_or_a_change(self):
        command = (
            "CHECK='install_tool() {{ {}; :; }}; provide tool' .ci/run check".format
        )
        for _ in range(2):
            self.shell(command("false"), code=1)
        self.assertIn("installing", self.shell(command("echo 1")))
        self.assertNotIn("installing", self.shell(command("echo 1")))
        self.assertIn("installing", self.shell(command("echo 2")))

    def test_another_checkout_compiles_only_its_own_crates(self):
        build = "CHECK='cargo build --offline --color never' .ci/run check"
        self.assertIn("Compiling itoa", self.shell(build))
        self.clone()
        # With this time, cargo would take a cached build of the crate for current.
        os.utime(self.checkout / "src/lib.rs", (1, 1))
        output = self.shell(build)
        self.assertNotIn("Compiling itoa", output)
        self.assertIn("Compiling small", output)

    def test_binaries_run_once_and_side_by_side_and_each_can_fail(self):
        self.write("tests/one.rs", MEETING)
        self.write("tests/two.rs", MEETING)
        for failing, code in [("none", 0), ("one", 101), ("two", 101)]:
            command = f"rm -f one two; FAILING={failing} .ci/side-by-side cargo test --offline"
            self.assertEqual(self.shell(command, code).count("test meets ..."), 2)
