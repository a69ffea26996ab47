"""Usage: python3 .ci/crates.py < CHANGED_FILES

Prints a line for each package of the workspace: its name, and the number of dependencies between it and the nearest changed crate that it
is built from. That is 0 if the package itself has changed, and - if none of its crates has.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Any


def distance(name: str, packages: dict[str, Any], changed: set[str]) -> int | None:
    reached = {name}
    steps = 0
    while reached:
        if reached & changed:
            return steps
        reached = {
            dependency["name"]
            for it in reached
            for dependency in packages[it]["dependencies"]
            if "path" in dependency and dependency["kind"] != "dev"
        }
        steps += 1
    return None


def main() -> None:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    workspace = json.loads(
        subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
    )
    packages = {package["name"]: package for package in workspace["packages"]}
    root = Path(workspace["workspace_root"])
    files = {root / line for line in sys.stdin.read().splitlines()}
    directories = {directory for file in files for directory in file.parents}
    changes_all = bool(files & {root / "Cargo.toml", root / "Cargo.lock"})
    changed = {
        name
        for name, package in packages.items()
        if changes_all or Path(package["manifest_path"]).parent in directories
    }
    for name in packages:
        steps = distance(name, packages, changed)
        print(name, "-" if steps is None else steps)


if __name__ == "__main__":
    main()
