"""The parts of the suites, their inputs, and the order in which they run. Nothing here reads a file or a clock."""

import hashlib
import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

# These scripts say how every part runs.
DEFINITIONS = r"\.ci/((steps|suites|tools|images|cluster)\.sh|node-fault)"
WORKSPACE_FILES = r"Cargo\.(toml|lock)"
# The tests and pages of a crate are not part of its binaries.
NOT_COMPILED = re.compile(r".+/(tests|benches)/|.*/tests\.rs$|.*\.md$")
KEYS = {"minutes", "packages", "near", "inputs", "first", "parts"}

# The distances of a file from a part. A crate is one further than PACKAGE for each dependency between it and the package.
NEAR = 0
PACKAGE = 1
OTHER_INPUT = 99
UNRELATED = math.inf


@dataclass(frozen=True)
class Crate:
    directory: str
    dependencies: list[str]


@dataclass(frozen=True)
class PassRecord:
    """The last pass of a part."""

    digest: str
    time: float


@dataclass(frozen=True)
class Part:
    name: str
    minutes: int
    runs_first: bool
    near: list[str]
    inputs: list[str]
    # The distance of each crate that the part's packages are built from, by its directory.
    crates: dict[str, int]
    # The directories of all crates of the workspace. One may lie inside another.
    crate_directories: list[str]

    def distance_of_file(self, file: str) -> float:
        if matches(self.near, file):
            return NEAR
        if not NOT_COMPILED.match(file):
            enclosing = filter(file.startswith, self.crate_directories)
            innermost = max(enclosing, key=len, default="")
            if innermost in self.crates:
                return self.crates[innermost]
        return OTHER_INPUT if matches(self.inputs, file) else UNRELATED

    def distance(self, change: Iterable[str]) -> float:
        return min(map(self.distance_of_file, change), default=UNRELATED)

    def digest(self, file_hashes: Mapping[str, str], environment: str) -> str:
        """A hash of everything that can change the part's result."""
        inputs = sorted(
            (file, file_hash)
            for file, file_hash in file_hashes.items()
            if self.distance_of_file(file) != UNRELATED
        )
        return sha256(repr((environment, inputs)))


def matches(paths: list[str], file: str) -> bool:
    return any(re.match(path, file) for path in paths)


def sha256(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def crate_distances(packages: list[str], crates: Mapping[str, Crate]) -> dict[str, int]:
    distances: dict[str, int] = {}
    reached = set(packages)
    distance = PACKAGE
    while reached:
        for name in reached:
            distances.setdefault(crates[name].directory, distance)
        reached = {other for name in reached for other in crates[name].dependencies}
        distance += 1
    return distances


def parse_part(
    name: str, suite: dict[str, Any], own: dict[str, Any], crates: Mapping[str, Crate]
) -> Part:
    def joined(key: str) -> list[str]:
        return [*suite.get(key, []), *own.get(key, [])]

    settings = suite | own
    packages = joined("packages")
    if unknown := (settings.keys() - KEYS) | (set(packages) - crates.keys()):
        raise ValueError(f"{name} has an unknown key or package: {min(unknown)}")
    near = joined("near")
    suite_name, _, modules = name.partition(":")
    if suite_name == "kubernetes" and modules != "rest":
        near += [rf"tests/kubernetes/tests/main/{it}\.rs" for it in modules.split(",")]
    inputs = [*joined("inputs"), DEFINITIONS]
    if packages:
        inputs.append(WORKSPACE_FILES)
    return Part(
        name=name,
        minutes=settings["minutes"],
        runs_first=settings.get("first", False),
        near=near,
        inputs=inputs,
        crates=crate_distances(packages, crates),
        crate_directories=[crate.directory for crate in crates.values()],
    )


def parse_parts(suites: dict[str, Any], crates: Mapping[str, Crate]) -> list[Part]:
    """The parts of parts.toml. A suite without parts is one part."""
    return [
        parse_part(f"{suite_name}:{name}" if name else suite_name, suite, own, crates)
        for suite_name, suite in suites.items()
        for name, own in suite.get("parts", {"": {}}).items()
    ]


def in_order(
    parts: list[Part], change: list[str], passes: Mapping[str, PassRecord], seed: str
) -> list[Part]:
    """The parts near the change, and then the others. Among both, those that have not passed for longest come first.

    The seed shuffles parts of equal rank, so that on hosts without a cache no part is always too late to fit.
    """

    def rank(part: Part) -> tuple[bool, bool, float, float, str]:
        distance = part.distance(change)
        last_pass = passes[part.name].time if part.name in passes else -math.inf
        lot = sha256(f"{seed} {part.name}")
        return (not part.runs_first, distance != NEAR, last_pass, distance, lot)

    return sorted(parts, key=rank)
