"""The package as a whole."""

import importlib
import inspect
import unittest
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import DescriptorProto, FileDescriptorProto, FileDescriptorSet

import raftlog
from raftlog._append import prepare
from raftlog._consumers import declaration

DESCRIPTORS = Path(__file__).parents[3] / "proto/src/generated/descriptors.bin"


def normalized(file: FileDescriptorProto) -> str:
    """Without what differs between compilers."""
    file.ClearField("source_code_info")
    messages: list[DescriptorProto] = list(file.message_type)
    for message in messages:
        messages.extend(message.nested_type)
        for field in message.field:
            field.ClearField("json_name")
    for service in file.service:
        for method in service.method:
            method.ClearField("options")
            # An assignment marks a field as present, so that an omitted default equals an explicit one.
            method.client_streaming = method.client_streaming
            method.server_streaming = method.server_streaming
    return str(file)


class PackageTests(unittest.TestCase):
    def test_generated_code_has_the_messages_of_the_servers(self) -> None:
        files = FileDescriptorSet.FromString(DESCRIPTORS.read_bytes()).file
        ours = [file for file in files if file.package == "raftlog.v1"]
        self.assertGreater(len(ours), 10)
        for file in ours:
            module = importlib.import_module(f"raftlog.v1.{Path(file.name).stem}_pb2")
            generated = FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
            self.assertEqual(normalized(generated), normalized(file), "run sdk/python/generate")

    def test_both_clients_take_the_same_arguments(self) -> None:
        for name in ["__init__", *(name for name in vars(raftlog.AsyncClient) if not name.startswith("_"))]:
            blocking, other = (inspect.signature(getattr(kind, name)) for kind in (raftlog.Client, raftlog.AsyncClient))
            # Only the types of the caller's functions differ.
            functions = ("handler", "decide")
            found = [
                [it.replace(annotation=None) if it.name in functions else it for it in signature.parameters.values()]
                for signature in (blocking, other)
            ]
            self.assertEqual(found[0], found[1], name)

    def test_the_results_of_consumer_calls_have_public_names(self) -> None:
        self.assertLessEqual({"Consumer", "Queue", "QueueState"}, set(raftlog.__all__))
        queue = raftlog.Queue(state=raftlog.QueueState.QUEUE_STATE_PARKED)
        self.assertEqual(raftlog.QueueState.Name(queue.state), "QUEUE_STATE_PARKED")

    def test_a_key_or_header_that_is_no_text_is_named(self) -> None:
        number: Any = 17
        with self.assertRaisesRegex(TypeError, "the idempotency key must be str, not int"):
            prepare([raftlog.NewOperation("paid")], None, number)
        with self.assertRaisesRegex(TypeError, "the header 'amount' must be str, not int"):
            prepare([raftlog.NewOperation("paid", headers={"amount": number})], None, None)

    def test_update_removes_the_filter_only_with_all_subjects(self) -> None:
        for all_subjects in (False, True):
            request = declaration("a", raftlog.ConsumerSettings(update=True, all_subjects=all_subjects))
            self.assertEqual(request.settings.HasField("filter"), all_subjects)

    def test_only_a_stub_is_erased(self) -> None:
        stub = {"erased": "true"}
        for data, headers, erased in ((b"erased", stub, True), (b"erased", {}, False), (b"placed", stub, False)):
            self.assertEqual(raftlog.Operation(1, 1, data, "a", headers, 0, "", False).erased, erased)
