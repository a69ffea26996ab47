"""`machine.py [MISTAKE...]`: a state machine of counters that implements the protocol itself, and makes these mistakes.

`add NAME NUMBER` returns the new sum, and `reset NAME SECONDS` sets a timer that removes the counter. With `stored`,
which is no mistake, the state is in a file. Neither are `binary`, `shuffled`, `stamped` and `silent`, and `emits`,
with which each timer emits an output. `new-results` and `forgets-sums` are mistakes only in an upgrade.
"""

import json
import os
import pickle
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from raftlog.v1 import state_machine_pb2 as messages
from raftlog.v1 import state_machine_pb2_grpc

HAS = set(sys.argv[1:])
DIRECTORY = Path(os.environ["STATE_MACHINE_DATA_DIR"])


def write(name, value):
    with open(DIRECTORY / "new", "w") as file:
        json.dump(value, file)
        file.flush()
        os.fsync(file.fileno())
    os.replace(DIRECTORY / "new", DIRECTORY / name)


def read(name, default):
    path = DIRECTORY / name
    return json.loads(path.read_text()) if path.exists() else default


class Counters(state_machine_pb2_grpc.StateMachineServicer):
    def __init__(self):
        self.lock = threading.Lock()
        self.state, self.position = read("state", [{"sums": {}, "timers": {}, "appended": 0, "queue": []}, [0, 0]])
        if "position-apart" in HAS:
            self.position = read("position", [0, 0])

    def store(self):
        if "stored" in HAS and ("stores-late" not in HAS or self.position[0] % 7 == 0):
            write("state", [self.state, self.position])
        if "position-apart" in HAS:
            # Even on a busy host, a kill then falls between the two writes.
            time.sleep(0.02)
            write("position", self.position)

    def wake_at(self):
        return min(self.state["timers"].values(), default=0)

    def last_output(self):
        return self.state["appended"] + len(self.state["queue"])

    def fire(self, now):
        for name, deadline in list(self.state["timers"].items()):
            if deadline <= now:
                del self.state["timers"][name]
                self.state["sums"].pop(name, None)
                if "emits" in HAS:
                    self.state["queue"].append(str(os.getpid()) if "random-outputs" in HAS else name)

    def apply(self, operation, count):
        sums, timers = self.state["sums"], self.state["timers"]
        is_output = operation.submitter == "state-machine"
        fires = "timers-by-tick" not in HAS or operation.subject == "$tick"
        if fires and not (is_output and "outputs-fire-none" in HAS):
            self.fire(time.time() * 1e6 if "timers-by-clock" in HAS else operation.time_micros)
        if is_output:
            assert operation.tags == ["a", "b"] and not operation.headers, operation
            if "keeps-outputs" not in HAS:
                self.state["appended"] += 1
                head = self.state["queue"].pop(0)
            if "loops" in HAS:
                self.state["queue"].append(head)
            return ""
        match operation.data.decode().split():
            case ["add", name, number]:
                sums[name] = sums.get(name, 0) + int(number)
                if "hidden-random" in HAS:
                    self.state["lucky"] = random.random()
                extras = {"clock": int(time.time()), "batches": count, "new-results": "new"}
                return " ".join(map(str, [sums[name], *(value for key, value in extras.items() if key in HAS)]))
            case ["reset", name, seconds]:
                timers[name] = operation.time_micros + int(seconds) * 1_000_000
                return "set"
        if "fails" in HAS and operation.subject != "$tick":
            raise ValueError("unknown operation")
        return ""

    def Apply(self, requests, context):
        cluster = next(requests).hello.cluster_id
        with self.lock:
            index, stored_cluster = self.position
            wake_at = 0 if "silent-deadline" in HAS else self.wake_at()
        position = messages.ApplyPosition(
            protocol_version=3 if "emits" in HAS else 2,
            applied_index=index,
            cluster_id=stored_cluster,
            wake_at_micros=wake_at,
            last_output=self.last_output(),
        )
        yield messages.ApplyResponse(position=position)
        for request in requests:
            operations = request.operations.operations
            with self.lock:
                results = [self.apply(operation, len(operations)).encode() for operation in operations]
                self.position = [operations[-1].index, cluster]
                self.store()
                answer = messages.ApplyResults(applied_index=self.position[0], wake_at_micros=self.wake_at())
                answer.last_output = self.last_output()
            answer.results.extend([] if "silent" in HAS else results)
            yield messages.ApplyResponse(results=answer)

    def Outputs(self, request, context):
        subject = "$reset" if "invalid-outputs" in HAS else "reset"
        with self.lock:
            skipped = request.after - self.state["appended"]
            queue = self.state["queue"][skipped:] if skipped >= 0 else []
        headers = {"$tags": "b,a"}
        outputs = [messages.StateMachineOutput(subject=subject, headers=headers, data=data.encode()) for data in queue]
        return messages.StateMachineOutputsResponse(outputs=outputs)

    def encode(self):
        state = dict(self.state)
        if "no-queue" in HAS:
            state["appended"], state["queue"] = self.last_output(), []
        if "no-timers" in HAS:
            state["timers"] = {}
        if "shuffled" in HAS:
            state["sums"] = dict(random.sample(list(state["sums"].items()), len(state["sums"])))
        if "forgets-sums" in HAS:
            state["writer"] = "new"
        if "stamped" in HAS:
            state["written"] = [os.getpid(), time.time()]
        return pickle.dumps(state) if "binary" in HAS else json.dumps(state).encode()

    def Snapshot(self, request, context):
        with self.lock:
            index, data = self.position[0], self.encode()
        yield messages.StateMachineSnapshotResponse(applied_index=index)
        yield messages.StateMachineSnapshotResponse(data=self.encode() if "live-snapshot" in HAS else data)

    def Restore(self, requests, context):
        header = next(requests).header
        if "moves-first" in HAS:
            self.position = [header.applied_index, header.cluster_id]
        data = b"".join(request.data for request in requests)
        state = pickle.loads(data) if "binary" in HAS else json.loads(data)
        state.pop("written", None)
        if "forgets-sums" in HAS and state.pop("writer", None) is None:
            state["sums"] = {}
        with self.lock:
            if "merges" in HAS:
                state["sums"] = {**self.state["sums"], **state["sums"]}
            self.state, self.position = state, [header.applied_index, header.cluster_id]
            if "restores-in-memory" not in HAS:
                self.store()
        return messages.RestoreResponse()

    def Query(self, request, context):
        with self.lock:
            if "query-fires" in HAS:
                self.fire(time.time() * 1e6)
            return messages.StateMachineQueryResponse(result=b"fine", applied_index=self.position[0])


server = grpc.server(ThreadPoolExecutor(8))
state_machine_pb2_grpc.add_StateMachineServicer_to_server(Counters(), server)
server.add_insecure_port(os.environ["STATE_MACHINE_LISTEN"])
server.start()
server.wait_for_termination()
