"""The selection and the order of parts, with the real parts.toml and workspace."""

import unittest
from pathlib import Path

import plan
from parts import PACKAGE, UNRELATED, Crate, PassRecord, in_order, matches, parse_parts

PARTS = plan.read_parts()
BY_NAME = {part.name: part for part in PARTS}


def order(change, passes=None):
    return [part.name for part in in_order(PARTS, change, passes or {}, "seed")]


class Selection(unittest.TestCase):
    def test_a_file_affects_the_parts_that_depend_on_it(self):
        for file, affected, unaffected in [
            ("node/server/raft/src/lib.rs", "kubernetes:life", "platform"),
            ("node/server/core/src/lib.rs", "kubernetes:storage,deletion", "platform"),
            ("node/server/src/lib.rs", "kubernetes:upgrades", "platform"),
            ("node/server/src/lib.rs", "watermill", "platform"),
            ("common/time/src/lib.rs", "planted:2of2", "platform"),
            ("operator/src/lease.rs", "kubernetes:rest", "fuzz"),
            ("tests/support/src/harness.rs", "kubernetes:life", "fuzz"),
            ("tests/simulation/src/lib.rs", "planted:1of2", "kubernetes:life"),
            ("sdk/python/pyproject.toml", "guides", "macos"),
            ("sdk/typescript/test/server.ts", "external:java", "macos"),
            ("sdk/go/worker.go", "long", "external:java"),
            ("Cargo.lock", "instructions", "platform"),
            ("node/server/tests/single_node.rs", "minimal", "kubernetes:life"),
            ("docs/reference/glossary.md", "minimal", "kubernetes:rest"),
        ]:
            with self.subTest(file):
                self.assertTrue(Path(file).exists())
                self.assertNotEqual(BY_NAME[affected].distance([file]), UNRELATED)
                self.assertEqual(BY_NAME[unaffected].distance([file]), UNRELATED)

    def test_the_java_sdk_affects_only_the_parts_that_build_it(self) -> None:
        def affected(directory: str) -> list[str]:
            change = plan.git_files("ls-files", "--", directory)
            return [part.name for part in PARTS if part.distance(change) != UNRELATED]

        self.assertEqual(affected("sdk/java"), ["external:java", "kubernetes:sdks,strangers", "release"])
        self.assertEqual(affected("sdk/java/tests"), ["external:java", "kubernetes:sdks,strangers"])

    def test_a_file_belongs_to_its_innermost_crate(self) -> None:
        crates = {
            "server": Crate("server/", ["raft"]),
            "raft": Crate("server/raft/", []),
            "unused": Crate("server/unused/", []),
        }
        [part] = parse_parts({"a": {"minutes": 1, "packages": ["server"]}}, crates)
        self.assertEqual(part.distance(["server/src/lib.rs"]), PACKAGE)
        self.assertEqual(part.distance(["server/raft/src/lib.rs"]), PACKAGE + 1)
        self.assertEqual(part.distance(["server/unused/src/lib.rs"]), UNRELATED)

    def test_the_nearest_parts_follow_the_long_tests(self):
        for file, nearest in [
            (
                "node/server/raft/src/lib.rs",
                ["planted:1of2", "planted:2of2", "kubernetes:failover"],
            ),
            ("common/tls/src/lib.rs", ["kubernetes:security,rotation"]),
            ("operator/src/lease.rs", ["kubernetes:operators"]),
            (
                "tests/kubernetes/tests/main/copies.rs",
                ["kubernetes:copies,rewinds", "kubernetes:rest"],
            ),
            ("cli/web-ui/src/lib.rs", ["external:browser"]),
            ("sdk/go/worker.go", ["watermill"]),
            ("deploy/local", ["kind:local"]),
        ]:
            with self.subTest(file):
                # They come first even if all others have never passed.
                first, *others = order(
                    [file], dict.fromkeys(nearest, PassRecord("", 1))
                )
                self.assertEqual(first, "long")
                self.assertCountEqual(others[: len(nearest)], nearest)

    def test_the_other_parts_follow_by_the_age_of_their_pass(self):
        passes = dict.fromkeys(BY_NAME, PassRecord("", 3))
        passes["platform"] = PassRecord("", 1)
        passes["soak"] = PassRecord("", 2)
        del passes["fuzz"]
        expected = ["long", "watermill", "fuzz", "platform", "soak"]
        self.assertEqual(order(["sdk/go/worker.go"], passes)[:5], expected)

    def test_every_path_names_a_file(self):
        files = plan.all_files()
        for path in {path for part in PARTS for path in part.near + part.inputs}:
            with self.subTest(path):
                self.assertTrue(any(matches([path], file) for file in files))

    def test_every_file_with_long_tests_is_an_input_of_their_part(self):
        files = plan.git_files("grep", "-l", r"^ *#\[ignore", "--", "*.rs")
        for file in files:
            self.assertNotEqual(BY_NAME["long"].distance([file]), UNRELATED, file)

    def test_a_misspelled_key_or_package_is_refused(self):
        for suite in [{"minutes": 1, "typo": []}, {"minutes": 1, "packages": ["typo"]}]:
            with self.assertRaisesRegex(ValueError, "typo"):
                parse_parts({"a": suite}, {})
