"""The order of a release, with stand-ins for everything that the script calls."""

import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

PROJECT = Path(__file__).parents[2]
TOOLS = ["apt-get", "gh", "skopeo", "helm", "cosign"]
SCRIPTS = ["deploy/release", ".ci/run", "tests/release/demo"]


def release_steps(failing: str) -> list[str]:
    """The commands of deploy/release that run if the calls that match a pattern fail."""
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        for name in TOOLS + SCRIPTS:
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).symlink_to(PROJECT / "tests/deploy/stand-in")
        for name in ["bash", "dirname"]:
            (root / name).symlink_to(str(shutil.which(name)))
        calls = root / "calls"
        environment = {
            "PATH": directory,
            "CALLS": str(calls),
            "FAILING": failing,
            "GH_TOKEN": "none",
            "GITHUB_ACTOR": "test",
            "GITHUB_REF_NAME": "v1.2.3",
            "GITHUB_REPOSITORY": "team/raftlog",
            "GITHUB_SERVER_URL": "https://example.invalid",
        }
        script = shutil.copy(PROJECT / ".ci/publish", root / ".ci")
        subprocess.run([script], env=environment, check=False)
        lines = calls.read_text().splitlines()
        return [line.split()[1] for line in lines if line.startswith("release ")]


class PublishTest(unittest.TestCase):
    def test_nothing_is_published_if_the_tag_is_refused(self) -> None:
        self.assertEqual(
            release_steps("release view"), ["check", "build", "tag", "push", "sign"]
        )
        self.assertEqual(release_steps("release (view|tag)"), ["check", "build", "tag"])
