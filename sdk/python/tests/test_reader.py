"""Tests the search for a member that still holds dropped operations."""

import unittest
from unittest import mock

import raftlog
from raftlog._reader import Search
from raftlog._retry import Failure, Kind


def dropped(address: str, first_index: int) -> Failure:
    return Failure(Kind.UNKNOWN, address, "dropped", "OUT_OF_RANGE", {"first_index": str(first_index)})


class SearchTest(unittest.TestCase):
    def test_it_ends_as_soon_as_every_member_has_dropped_the_operations(self) -> None:
        search = Search(mock.Mock(addresses=["a:1", "b:1"], count=2), timeout=60)
        for _ in range(3):
            search.delay_after(dropped("a:1", 5))
            search.delay_after(Failure(Kind.UNSENT, "b:1", "cannot connect"))
        with self.assertRaisesRegex(raftlog.NoLongerHeldError, "before index 5 were dropped; start there"):
            search.delay_after(dropped("b:1", 9))
