"""Usage: dependencies.py restore|save CACHE

Copies compiled dependencies between the checkout in the current directory and a cache.

The project's own crates are never cached. Cargo judges them by the times of their files, so it could take those of another checkout for
current. A crate from a registry never changes, and the hash in the name of its directory covers the compiler, the features and the profile.
"""

import fcntl
import shutil
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

WORKSPACES = [".", "tests/fuzz"]
PARTIAL = ".partial"
# Old versions of dependencies add up. A profile that has grown past this is dropped, and the next fresh checkout builds it anew.
PROFILE_BYTES_MAX = 4 * 2**30


def profiles(root: Path) -> Iterator[Path]:
    """Directories such as target/debug and target/clippy/debug, relative to the root."""
    for workspace in WORKSPACES:
        for depth in ["*", "*/*", "*/*/*"]:
            for found in (root / workspace).glob(f"target/{depth}/build"):
                is_profile = any(found.glob("*/*/fingerprint"))
                if is_profile and found.parent.suffix != PARTIAL:
                    yield found.parent.relative_to(root)


def registry_packages() -> set[str]:
    locks = [Path(workspace, "Cargo.lock") for workspace in WORKSPACES]
    return {
        package["name"]
        for lock in locks
        if lock.exists()
        for package in tomllib.loads(lock.read_text())["package"]
        if "source" in package
    }


def dependency_files(profile: Path, packages: set[str]) -> Iterator[Path]:
    """Cargo keeps all files of a compilation in build/PACKAGE/HASH."""
    for package in packages:
        yield from (profile / "build" / package).rglob("*")


def copy_dependencies(source: Path, destination: Path, packages: set[str]) -> None:
    """Keeps the times of the files, because cargo compiles a crate again if a dependency is newer."""
    for path in dependency_files(source, packages):
        copy = destination / path.relative_to(source)
        if path.is_dir():
            copy.mkdir(parents=True, exist_ok=True)
        else:
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(path, copy)


def replace_profile(source: Path, destination: Path, packages: set[str]) -> None:
    """An interrupted copy leaves no directory that cargo or a later run would use."""
    partial = destination.with_suffix(PARTIAL)
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    copy_dependencies(source, partial, packages)
    shutil.rmtree(destination, ignore_errors=True)
    partial.rename(destination)


def restore(cache: Path, packages: set[str]) -> None:
    for profile in profiles(cache):
        if not profile.exists():
            replace_profile(cache / profile, profile, packages)
            print(f"restored the dependencies in {profile}")


def save(cache: Path, packages: set[str]) -> None:
    for profile in profiles(Path()):
        cached = cache / profile
        files = list(dependency_files(profile, packages))
        size = sum(path.stat().st_size for path in files)
        if size > PROFILE_BYTES_MAX:
            shutil.rmtree(cached, ignore_errors=True)
            print(f"the dependencies in {profile} are too large for the cache")
        # A checkout that has built only a few packages must not replace a complete build.
        elif len(files) > len(list(dependency_files(cached, packages))):
            replace_profile(profile, cached, packages)
            print(f"saved the dependencies in {profile}: {size // 10**6} MB")


def main() -> None:
    commands = {"restore": restore, "save": save}
    if len(sys.argv) != 3 or sys.argv[1] not in commands:
        sys.exit(__doc__)
    cache = Path(sys.argv[2])
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        commands[sys.argv[1]](cache, registry_packages())


if __name__ == "__main__":
    main()
