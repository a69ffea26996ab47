"""The selection of operations by subjects, prefixes and tags, and the form of tags in messages."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import NamedTuple

# A server without tags refuses a header with this name, whereas it would drop an unknown field.
TAGS_HEADER = "$tags"
TAGS_MAX = 32
TAG_BYTES_MAX = 128
ALTERNATIVES_MAX = 64
TAG_RULE = f"a tag has 1 to {TAG_BYTES_MAX} bytes, without commas and control characters"

Texts = str | Iterable[str] | None
Tags = str | Collection[str]
TagFilter = str | Iterable[Collection[str]] | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Condition:
    """Holds if no operation after `unchanged_since` matches. It selects operations as a read does."""

    unchanged_since: int
    """The `searched_through` of a read with the same filter. 0 means that there is no such operation."""
    subjects: Texts = None
    prefixes: Texts = None
    tags: TagFilter = None
    all: bool = False
    """In place of a filter: whatever a read without one returns."""


class Filter(NamedTuple):
    """A filter as messages have it. If all its parts are empty, it selects all operations."""

    subjects: list[str]
    prefixes: list[str]
    alternatives: list[str]

    @staticmethod
    def of(subjects: Texts, prefixes: Texts, tags: TagFilter) -> Filter:
        exact, beginnings = texts(subjects), texts(prefixes)
        if "" in exact + beginnings or (not exact + beginnings and (subjects is not None or prefixes is not None)):
            raise ValueError("a filter is empty: leave out subjects and prefixes to get all operations")
        return Filter(exact, beginnings, alternatives(tags))


def texts(given: Texts) -> list[str]:
    return [given] if isinstance(given, str) else list(given or ())


def sorted_tags(tags: Tags) -> tuple[str, ...]:
    """In byte order and without repetitions, as the cluster stores them."""
    given = [tags] if isinstance(tags, str) else tags
    # An iterator would be empty at its second use, which would lose the tags.
    if not isinstance(given, Collection) or not all(isinstance(tag, str) for tag in given):
        raise TypeError('tags must be a str, or a list of them such as ["student:7", "course:1"]')
    return tuple(sorted(set(given)))


def join_tags(tags: Tags) -> str:
    """Raises `ValueError` for tags that the text would turn into others. The cluster checks the rest."""
    ordered = sorted_tags(tags)
    if any(not tag or "," in tag for tag in ordered):
        raise ValueError(TAG_RULE)
    return ",".join(ordered)


def alternatives(tags: TagFilter) -> list[str]:
    if tags is None:
        return []
    given = [[tags]] if isinstance(tags, str) else list(tags)
    if any(isinstance(alternative, str) for alternative in given):
        raise TypeError('a filter needs lists of tags: write [["a", "b"]] for both, or [["a"], ["b"]] for either')
    joined = [join_tags(alternative) for alternative in given]
    if not joined or "" in joined:
        raise ValueError("a filter of tags, or one of its alternatives, is empty: give tags, or leave the filter out")
    return joined
