"""Tags and conditions in messages, and the attempts of a command, without a server."""

import copy
import pickle
import unittest
from collections.abc import Sequence
from typing import Any
from unittest import mock

import raftlog
from raftlog._append import prepare
from raftlog._batches import Submission
from raftlog._command import Command
from raftlog._consumers import declaration
from raftlog._errors import NotAppendedInTimeError, TimedOutError
from raftlog._filters import alternatives
from raftlog._outputs import Outputs, sendable
from raftlog._traces import _store
from raftlog.v1 import operations_pb2 as messages

NEW = raftlog.NewOperation("new")
CONFLICT = raftlog.ConditionFailedError("changed")


class MessageTests(unittest.TestCase):
    def test_tags_that_would_change_on_the_way_are_refused(self) -> None:
        for operation in (
            *(raftlog.NewOperation("x", tags=tags) for tags in ("", "a,b", ["a", ""])),
            raftlog.NewOperation("x", headers={"$tags": "a"}),
        ):
            self.assertRaises(raftlog.NotAppendedError, prepare, [operation], None, None)
        used_up: Any = iter(())
        self.assertRaises(TypeError, prepare, [raftlog.NewOperation("x", tags=used_up)], None, None)

    def test_a_filter_of_tags_has_one_meaning(self) -> None:
        self.assertEqual((alternatives("ab"), alternatives([["b", "a"], {"c"}])), (["ab"], ["a,b", "c"]))
        self.assertRaisesRegex(TypeError, "for both", alternatives, ["a", "b"])
        invalid: list[Any] = [[], [[]], [["a"], []], [["a,b"]], "a,b", ""]
        for tags in invalid:
            self.assertRaises(ValueError, alternatives, tags)

    def test_a_condition_has_one_of_three_forms(self) -> None:
        def sent(**given: Any) -> messages.Condition:
            return prepare([NEW], [raftlog.Condition(**given, unchanged_since=0)], None)[0].conditions[0]

        self.assertEqual(sent(subjects=["s"]), messages.Condition(subject="s"))
        self.assertEqual(sent(subjects="s", tags="t"), messages.Condition(subjects=["s"], tags=["t"]))
        self.assertEqual(sent(all=True), messages.Condition(all=True))
        self.assertRaises(raftlog.NotAppendedError, sent)
        self.assertRaises(raftlog.NotAppendedError, sent, all=True, prefixes="p/")

    def test_a_server_without_tags_finds_no_name_in_a_declaration_with_them(self) -> None:
        request = declaration("mailer", raftlog.ConsumerSettings(tags="a"))
        self.assertEqual((request.name, request.guarded_name), ("", "mailer"))

    def test_tags_take_no_room_from_a_trace(self) -> None:
        operation = raftlog.NewOperation("x", headers={f"h{number}": "" for number in range(31)}, tags="a")
        submission = Submission(*prepare([operation], None, None), wait=False, deadline=0)
        _store({"traceparent": "00"}, submission)
        self.assertIn("traceparent", submission.message.operations[0].headers)

    def test_an_output_keeps_its_tags_in_a_snapshot_and_is_recognized_by_them(self) -> None:
        outputs = Outputs()
        outputs.emit("s", "x", None, ["b", "a", "b"])
        self.assertEqual(Outputs.from_json(outputs.to_json()).get(1), raftlog.Output("s", b"x", {}, ("a", "b")))
        outputs.remove(raftlog.Operation(1, 1, b"x", "s", {}, 0, "state-machine", False, tags=("a", "b")))
        self.assertEqual((outputs.get(2), outputs.differing_index), (None, 0))
        for tags in ("", "a,b", "\n", "\ud800", "ä" * 65, [str(number) for number in range(33)]):
            self.assertRaises(raftlog.EmitError, outputs.emit, "s", "x", None, tags)

    def test_an_output_is_a_tuple_of_three_whose_copies_keep_its_tags(self) -> None:
        output = raftlog.Output("s", b"x", tags="a")
        self.assertEqual(tuple(output), ("s", b"x", None))
        self.assertNotEqual(output, raftlog.Output("s", b"x"))
        for other in (output._replace(subject="s"), copy.replace(output), pickle.loads(pickle.dumps(output))):
            self.assertEqual(other, output)

    def test_an_output_with_invalid_tags_stays_invalid(self) -> None:
        self.assertEqual(sendable(raftlog.Output("s", b"x", tags=["b", "a"])).headers, {"$tags": "a,b"})
        for output in (raftlog.Output("s", b"x", tags="a,b"), raftlog.Output("s", b"x", {"$tags": "a"})):
            self.assertEqual(sendable(output).data, b"")


def history(index: int, searched_through: int) -> raftlog.History:
    operation = raftlog.Operation(index, 1, b"x", "s", {}, 0, "", False)
    return raftlog.History([operation], searched_through, expired_through=1, expiry_checksum=77)


class CommandTests(unittest.TestCase):
    def setUp(self) -> None:
        self.client = self.enterContext(raftlog.Client("127.0.0.1:1"))
        self.read = self.enterContext(mock.patch.object(self.client, "read", return_value=history(2, 5)))
        self.append = self.enterContext(mock.patch.object(self.client, "append_all"))
        self.seen: list[list[int]] = []

    def decide(self, operations: Sequence[raftlog.Operation]) -> list[raftlog.NewOperation]:
        self.seen.append([operation.index for operation in operations])
        return [NEW]

    def test_it_reads_only_what_is_new_unless_history_is_gone(self) -> None:
        self.read.side_effect = [history(2, 5), history(6, 8), raftlog.ExpiredError(""), history(9, 9), history(10, 12)]
        self.append.side_effect = [CONFLICT, CONFLICT, raftlog.ConditionTooOldError(""), raftlog.Appended(13, 0, [])]
        result = self.client.command(self.decide, tags="t")
        self.assertEqual(self.seen, [[2], [2, 6], [9], [10]])
        names = ("from_index", "expired_through", "expiry_checksum")
        reads = [tuple(call.kwargs[name] for name in names) for call in self.read.call_args_list]
        self.assertEqual(reads, [(1, None, 0), (6, 1, 77), (9, 1, 77), (1, None, 0), (1, None, 0)])
        conditions = [call.kwargs["conditions"] for call in self.append.call_args_list]
        self.assertEqual(conditions, [[raftlog.Condition(tags=[["t"]], unchanged_since=n)] for n in (5, 8, 9, 12)])
        self.assertEqual((result.operations, result.appended), ([NEW], raftlog.Appended(13, 0, [])))

    def test_only_a_conflict_of_its_own_append_is_retried(self) -> None:
        decide = mock.Mock(side_effect=CONFLICT)
        self.assertRaises(raftlog.ConditionFailedError, self.client.command, decide, "s")
        self.append.side_effect = raftlog.OutcomeUnknownError("", "CONDITION_TOO_OLD")
        self.assertRaises(raftlog.OutcomeUnknownError, self.client.command, self.decide, "s")
        self.assertEqual((decide.call_count, self.append.call_count), (1, 1))

    def test_the_last_conflict_is_the_error_when_attempts_or_time_run_out(self) -> None:
        limits: list[tuple[dict[str, Any], list[Exception]]] = [
            ({"attempts": 3}, [CONFLICT] * 3),
            ({"timeout": 0}, [CONFLICT]),
            ({}, [CONFLICT, NotAppendedInTimeError("")]),
        ]
        for options, errors in limits:
            self.append.reset_mock()
            self.append.side_effect = errors
            self.assertRaises(raftlog.ConditionFailedError, self.client.command, self.decide, "s", **options)
            self.assertEqual(self.append.call_count, len(errors))
        self.read.side_effect = TimedOutError("")
        self.assertRaises(TimedOutError, self.client.command, self.decide, "s")

    def test_the_backoff_doubles_up_to_its_limit(self) -> None:
        command = Command("s", None, None, 64, 60)
        with mock.patch("raftlog._command.JITTER.uniform", max):
            delays = [round(1000 * command.delay_after(CONFLICT)) for _ in range(9)]
        self.assertEqual(delays, [2, 4, 8, 16, 32, 64, 128, 250, 250])

    def test_only_one_subject_is_given_to_operations_and_schedules(self) -> None:
        decision = [NEW, raftlog.NewOperation("x", "other"), raftlog.scheduled(NEW, "n", after=1)]
        completed = self.client.command(lambda _: decision, "s").operations
        self.assertEqual([it.subject for it in completed], ["s", "other", "$schedule/s#n"])
        self.assertEqual(self.client.command(lambda _: decision, "s", prefixes="p/").operations, decision)
        self.assertRaisesRegex(ValueError, "needs subjects", self.client.command, self.decide)
