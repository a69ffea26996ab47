"""Usage: python3 .ci/crates.py PACKAGE...

Prints the directories of these packages of the workspace, and of those that they are built from.
"""

import json
import subprocess
import sys
from pathlib import Path


def directories(names: list[str]) -> set[Path]:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    workspace = json.loads(
        subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
    )
    packages = {package["name"]: package for package in workspace["packages"]}
    found: set[Path] = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        if name not in packages:
            sys.exit(
                f".ci/crates.py: the workspace has no package {name}; correct .ci/suites.sh"
            )
        directory = Path(packages[name]["manifest_path"]).parent.relative_to(
            workspace["workspace_root"]
        )
        if directory not in found:
            found.add(directory)
            pending += [
                it["name"]
                for it in packages[name]["dependencies"]
                if "path" in it and it["kind"] != "dev"
            ]
    return found


if __name__ == "__main__":
    print(*sorted(directories(sys.argv[1:])), sep="\n")
