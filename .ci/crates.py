"""Usage: python3 .ci/crates.py

Prints a line for each package of the workspace: its name, and the directories of the packages that it is built from, its own included.
"""

import json
import subprocess
from pathlib import Path
from typing import Any


def built_from(name: str, packages: dict[str, Any]) -> set[str]:
    found: set[str] = set()
    pending = [name]
    while pending:
        name = pending.pop()
        if name not in found:
            found.add(name)
            pending += [
                it["name"]
                for it in packages[name]["dependencies"]
                if "path" in it and it["kind"] != "dev"
            ]
    return found


def main() -> None:
    command = ["cargo", "metadata", "--no-deps", "--offline", "--format-version=1"]
    workspace = json.loads(
        subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
    )
    packages = {package["name"]: package for package in workspace["packages"]}
    root = workspace["workspace_root"]
    for name in packages:
        manifests = (packages[it]["manifest_path"] for it in built_from(name, packages))
        print(name, *sorted(Path(it).parent.relative_to(root) for it in manifests))


if __name__ == "__main__":
    main()
