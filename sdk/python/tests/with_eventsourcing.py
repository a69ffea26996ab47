"""`with_eventsourcing.py RAFTCTL`: the recorder for `eventsourcing`, with that library's tests and our own."""

import os
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor

from eventsourcing.dcb.api import DCBAppendCondition, DCBEvent, DCBQuery, DCBQueryItem, DCBRecorder
from eventsourcing.dcb.application import DCBApplication
from eventsourcing.dcb.tests import DCBRecorderTestCase
from eventsourcing.persistence import (
    DataError,
    InfrastructureFactoryError,
    IntegrityError,
    OperationalError,
    ProgrammingError,
)

from raftlog.testing import DevServer

MODULE = {"PERSISTENCE_MODULE": "raftlog.eventsourcing"}


def configured(test: unittest.TestCase, server: DevServer, **env: str) -> DCBRecorder:
    return test.enterContext(DCBApplication({**MODULE, "RAFTLOG_ADDRESSES": server.address, **env})).recorder


class OfTheLibrary(DCBRecorderTestCase):
    """Its tests need an empty log."""

    def setUp(self) -> None:
        self.recorder = configured(self, self.enterContext(DevServer()))

    def test_append_read(self) -> None:
        self._test_append_read(self.recorder)

    def test_append_subscribe(self) -> None:
        self._test_append_subscribe(self.recorder)


def query(types: list[str] | None = None, tags: list[str] | None = None) -> DCBQuery:
    return DCBQuery([DCBQueryItem(types or [], tags or [])])


EVENT = DCBEvent("T", b"x", ["a"])


class OfTheRecorder(unittest.TestCase):
    server: DevServer

    @classmethod
    def setUpClass(cls) -> None:
        cls.server = cls.enterClassContext(DevServer("--allow-erasure"))

    def setUp(self) -> None:
        self.subject = f"dcb/{self.id()}"
        self.recorder = configured(self, self.server, RAFTLOG_SUBJECT=self.subject)

    def found(self, selection: DCBQuery | None = None, limit: int | None = None) -> list[DCBEvent]:
        return [sequenced.event for sequenced in self.recorder.read(selection, limit=limit)]

    def test_events_come_back_unchanged_and_match_only_their_own_tags(self) -> None:
        tags = ["z", "a,b", "a%2Cb", "type:T", "type%3AT", "line\n\x85", "ä", "z"]
        events = [DCBEvent("m:A,B%", b"", tags), DCBEvent("T", b"-"), DCBEvent("", b"erased", ["a", "b"])]
        self.recorder.append(events)
        self.assertEqual(self.found(), events)
        for selection in (query(["m:A,B%"]), *(query(tags=[tag]) for tag in tags)):
            self.assertEqual(self.found(selection), events[:1])
        self.assertEqual(self.found(query(["T"])), [events[1]])

    def test_what_cannot_be_stored_is_refused(self) -> None:
        for tags in ([""], ["x" * 129], [str(number) for number in range(32)]):
            self.assertRaises(DataError, self.recorder.append, [EVENT, DCBEvent("T", b"x", tags)])
        self.assertRaises(DataError, self.recorder.read, query(tags=["x" * 129]))
        self.assertRaises(DataError, self.recorder.append, [EVENT], DCBAppendCondition(after=10**9))
        self.assertRaises(ProgrammingError, self.recorder.append, [])
        self.assertEqual(self.found(), [])

    def test_other_applications_are_invisible(self) -> None:
        configured(self, self.server).append([EVENT])
        self.assertEqual(len(self.server.client.read("dcb/dcbapplication", tags="type:T").operations), 1)
        self.recorder.append([EVENT], DCBAppendCondition())
        everything = DCBQuery([DCBQueryItem(tags=["other"]), DCBQueryItem()])
        self.assertEqual([self.found(it) for it in (None, everything, query(["T"]))], [[EVENT]] * 3)

    def test_tombstones_and_operations_without_a_type_are_no_events(self) -> None:
        erased = self.recorder.append([DCBEvent("T", b"secret", ["a", "erased"])])
        self.server.client.append("no type", subject=self.subject, tags="a")
        last = self.recorder.append([EVENT])
        erase = [os.environ["RAFTCTL"], "--endpoints", self.server.address, "erase", "--index", str(erased), "--yes"]
        subprocess.run(erase, check=True, capture_output=True)
        self.assertEqual([self.found(query(tags=["a"]), limit) for limit in (None, 1)], [[EVENT]] * 2)
        with self.recorder.subscribe() as subscription:
            self.assertEqual(next(subscription).position, last)
        self.assertRaises(IntegrityError, self.recorder.append, [EVENT], DCBAppendCondition(query(tags=["erased"])))

    def test_a_query_with_many_alternatives_stays_exact(self) -> None:
        names = [str(number) for number in range(65)]
        for selection in (query(names, ["a"]), query(names), DCBQuery([DCBQueryItem(tags=[it]) for it in names])):
            after = self.recorder.read().head
            self.recorder.append([EVENT])
            matching = DCBEvent("64", b"x", ["64", "a"])
            position = self.recorder.append([matching], DCBAppendCondition(selection, after))
            self.assertEqual([it.position for it in self.recorder.read(selection, after=after)], [position])
            self.assertRaises(IntegrityError, self.recorder.append, [EVENT], DCBAppendCondition(selection, after))

    def test_a_subscription_selects_and_ends_when_another_thread_stops_it(self) -> None:
        after = self.recorder.append([EVENT])
        with ThreadPoolExecutor() as pool, self.recorder.subscribe(query(["T"]), after=after) as subscription:
            position = self.recorder.append([DCBEvent("U", b"x"), EVENT])
            self.assertEqual(next(subscription).position, position)
            rest = pool.submit(lambda: list(subscription))
            self.recorder.read()
            subscription.stop()
            self.assertEqual(rest.result(timeout=30), [])

    def test_failures_are_errors_of_the_library(self) -> None:
        self.assertRaisesRegex(InfrastructureFactoryError, "RAFTLOG_ADDRESSES", DCBApplication, MODULE)
        with DCBApplication({**MODULE, "RAFTLOG_ADDRESSES": self.server.address}) as closed:
            pass
        self.assertRaises(OperationalError, closed.recorder.append, [EVENT])


if __name__ == "__main__":
    os.environ["RAFTCTL"] = sys.argv.pop()
    unittest.main()
