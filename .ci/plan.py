"""Tells .ci/run about the parts in parts.toml, from the root of the checkout.

  plan.py all                 the name, the minutes and the digest of the inputs of every part
  plan.py affected            the parts whose inputs the change has touched
  plan.py outstanding PASSES  the parts that have not passed with their present inputs, in their order
  plan.py table PASSES        the same for people, followed by the other parts

The directory PASSES has a file for each part that has passed, with the digest of its inputs and the time of the pass.
"""

import hashlib
import json
import os
import signal
import subprocess
import sys
import time
import tomllib
from pathlib import Path

from parts import NEAR, UNRELATED, Crate, Part, PassRecord, in_order, parse_parts

# Without CI_BASE, the change is that of this time before HEAD, because many commits arrive together.
CHANGE_SECONDS = 12 * 60 * 60


def output(*command: str) -> str:
    finished = subprocess.run(command, check=True, stdout=subprocess.PIPE)
    return os.fsdecode(finished.stdout)


def git_files(command: str, *arguments: str) -> list[str]:
    return output("git", command, "-z", *arguments).split("\0")[:-1]


def new_files() -> list[str]:
    return git_files("ls-files", "--others", "--exclude-standard")


def all_files() -> list[str]:
    return git_files("ls-files") + new_files()


def base_commit() -> str:
    if given := os.environ.get("CI_BASE"):
        return given
    before = int(output("git", "log", "-1", "--format=%ct")) - CHANGE_SECONDS
    return output("git", "rev-list", "-1", f"--before={before}", "HEAD").strip()


def changed_files(base: str) -> list[str]:
    lookup = ["git", "cat-file", "-e", f"{base}^{{commit}}"]
    # The first push of a branch, and a forced push, have a base that the checkout lacks.
    if subprocess.run(lookup, check=False, stderr=subprocess.DEVNULL).returncode != 0:
        return all_files()
    return git_files("diff", "--name-only", "--no-renames", base, "--") + new_files()


def hash_file(path: Path) -> str:
    if path.is_symlink():
        return f"link to {path.readlink()}"
    content = hashlib.sha256(path.read_bytes()).hexdigest()
    return f"executable {content}" if os.access(path, os.X_OK) else content


def read_environment() -> str:
    """The compiler, and the variables that narrow a test or change what it runs on."""
    variables = sorted(
        (name, value)
        for name, value in os.environ.items()
        if name.startswith(("RAFT_TEST_", "CI_KIND", "CARGO_PROFILE_", "RUSTFLAGS"))
        # This path differs between checkouts, and released binaries never change.
        and name != "RAFT_TEST_RELEASED"
    )
    return repr((output("rustc", "--version"), variables))


def read_digests(parts: list[Part]) -> dict[str, str]:
    """Hashes the working tree, so that a pass still counts after a commit, and in another checkout."""
    paths = [it for it in map(Path, all_files()) if it.is_symlink() or it.is_file()]
    file_hashes = {str(path): hash_file(path) for path in paths}
    environment = read_environment()
    return {part.name: part.digest(file_hashes, environment) for part in parts}


def read_crates() -> dict[str, Crate]:
    metadata = output(
        "cargo", "metadata", "--no-deps", "--offline", "--format-version=1"
    )
    workspace = json.loads(metadata)
    crates = {}
    for package in workspace["packages"]:
        manifest = Path(package["manifest_path"]).relative_to(
            workspace["workspace_root"]
        )
        dependencies = [
            dependency["name"]
            for dependency in package["dependencies"]
            if "path" in dependency and dependency["kind"] != "dev"
        ]
        crates[package["name"]] = Crate(f"{manifest.parent}/", dependencies)
    return crates


def read_parts() -> list[Part]:
    crates = read_crates()
    try:
        return parse_parts(tomllib.loads(Path(".ci/parts.toml").read_text()), crates)
    except ValueError as error:
        sys.exit(f".ci/parts.toml: {error}; correct it")


def read_passes(directory: str) -> dict[str, PassRecord]:
    return {
        file.name: PassRecord(file.read_text().strip(), file.stat().st_mtime)
        for file in Path(directory).glob("*")
    }


def outstanding(parts: list[Part], passes: dict[str, PassRecord]) -> list[Part]:
    digests = read_digests(parts)
    valid = {name for name, it in passes.items() if it.digest == digests.get(name)}
    return [part for part in parts if part.name not in valid]


def print_table(
    parts: list[Part], change: list[str], passes: dict[str, PassRecord]
) -> None:
    row = "{:<38} {:>7}  {:<16}  {}".format

    def print_part(part: Part, state: str) -> None:
        last_pass = "never"
        if record := passes.get(part.name):
            last_pass = time.strftime("%Y-%m-%d %H:%M", time.localtime(record.time))
        print(row(part.name, part.minutes, last_pass, state))

    print(row("PART", "MINUTES", "LAST PASS", "STATE"))
    waiting = outstanding(parts, passes)
    for part in waiting:
        is_near = part.distance(change) == NEAR
        print_part(part, "outstanding, near the change" if is_near else "outstanding")
    for part in parts:
        if part not in waiting:
            print_part(part, "passed with these inputs")


def main() -> None:
    # A reader such as head may leave early.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    parts = read_parts()
    # The base is the seed too, so a change that is corrected after a failure meets the same parts again.
    base = base_commit()
    change = changed_files(base)
    match sys.argv[1:]:
        case ["all"]:
            digests = read_digests(parts)
            for part in parts:
                print(part.name, part.minutes, digests[part.name])
        case ["affected"]:
            for part in parts:
                if part.distance(change) != UNRELATED:
                    print(part.name)
        case ["outstanding", directory]:
            passes = read_passes(directory)
            for part in in_order(outstanding(parts, passes), change, passes, base):
                print(part.name)
        case ["table", directory]:
            passes = read_passes(directory)
            print_table(in_order(parts, change, passes, base), change, passes)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
