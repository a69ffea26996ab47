"""Finds the stored values that a restore has dropped. The SDKs for Rust and Go have the same rules."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator

ACCEPT_VARIABLE = "STATE_MACHINE_ACCEPT_DROPPED"
# The limits of the protocol.
DROPPED_MAX = 16
NAME_BYTES_MAX = 64
NOT_IN_NAME = re.compile(r"[^A-Za-z0-9_.-]|^\Z")
ABSENT = object()


def unaccepted(fields: Iterable[str], by_program: Collection[str]) -> list[str]:
    """The fields that have to be reported."""
    accepted = set(os.environ.get(ACCEPT_VARIABLE, "").replace(",", " ").split())
    accepted.update([by_program] if isinstance(by_program, str) else by_program)
    if "*" in accepted:
        return []
    names = {NOT_IN_NAME.sub("_", field)[:NAME_BYTES_MAX] for field in set(fields) - accepted}
    return sorted(names - accepted)[:DROPPED_MAX]


def dropped_fields(stored: object, restored: object) -> Iterator[str]:
    """Compares two values of JSON. Empty values do not count, and neither do values that have only moved."""
    moved: Counter[object] = Counter()
    for field, part in _differences(restored, stored, "state"):
        moved.update(value or key for key, value in _leaves(field, part))
    for field, part in _differences(stored, restored, "state"):
        if not part:
            continue
        leaves = list(_leaves(field, part))
        # In a set, the keys are all the information.
        for item in [value for _, value in leaves if value] or [key for key, _ in leaves]:
            if moved[item] == 0:
                yield field
                break
            moved[item] -= 1


def _differences(own: object, other: object, field: str) -> Iterator[tuple[str, object]]:
    """The parts of `own` that `other` does not have at the same place."""
    if own == other:
        return
    if own and isinstance(own, dict) and isinstance(other, dict):
        for name, value in own.items():
            yield from _differences(value, other.get(name, ABSENT), name)
    elif isinstance(own, list) and isinstance(other, list) and len(own) == len(other):
        for item, other_item in zip(own, other, strict=True):
            yield from _differences(item, other_item, field)
    else:
        yield field, own


def _leaves(key: str, value: object) -> Iterator[tuple[str, object]]:
    if value and isinstance(value, dict):
        for name, inner in value.items():
            yield from _leaves(name, inner)
    elif value and isinstance(value, list):
        for inner in value:
            yield from _leaves("", inner)
    else:
        yield key.lower(), value
