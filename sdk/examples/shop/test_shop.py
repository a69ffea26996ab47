"""Runs the recipes against a cluster, and a PostgreSQL with logical replication behind PgBouncer.

Usage: test_shop.py DIRECTORY_OF_RAFT_NODE DIRECTORY_OF_INITDB PGBOUNCER BASE_PORT [TEST...]
"""

import contextlib
import json
import random
import subprocess
import sys
import time
import unittest
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import partial
from pathlib import Path
from typing import Any

import database
import outbox
import partners
import projection
import psycopg
import reminders
import saga
import servers
import timeouts
from events import event

import raftlog

MICROS = 1_000_000
# The queues of a killed worker wait for so many seconds.
LEASE_TIMEOUT = 3


class Overtaken(raftlog.Client):
    """Lets a rival act just before the first append or watch of a recipe. Watches end with the log."""

    def __init__(self, addresses: str, rival: Callable[[], object]) -> None:
        super().__init__(addresses, timeout=servers.PATIENCE)
        self._rivals = [rival]

    def append_all(self, operations: Iterable[raftlog.NewOperation], **options: Any) -> raftlog.Appended:
        if self._rivals:
            self._rivals.pop()()
        return super().append_all(operations, **options)

    def watch(self, *subjects: Any, **options: Any) -> raftlog.Watch:
        if self._rivals:
            self._rivals.pop()()
        return super().watch(*subjects, **options, follow=False)


class ShopTest(unittest.TestCase):
    """Gives each test an empty cluster and an empty database."""

    binaries: Path
    base_port: int
    database_url: str
    members: int
    maxDiff = 4000

    def setUp(self) -> None:
        self.cleanup = contextlib.ExitStack()
        self.addCleanup(self.cleanup.close)
        self.cluster = servers.Cluster(self.cleanup, self.binaries, self.base_port, self.members)
        self.client = self.cleanup.enter_context(raftlog.Client(self.cluster.addresses, timeout=servers.PATIENCE))
        with database.connect(self.database_url) as db:
            db.execute("DROP SCHEMA IF EXISTS shop, v1, v2 CASCADE")
        self.db = self.connect()
        self.services: list[servers.Process] = []

    def connect(self) -> database.Database:
        db = self.cleanup.enter_context(database.connect(self.database_url))
        database.create_schema(db, "shop", "schema.sql")
        return db

    def command(self, words: str) -> list[str]:
        flags = ["--cluster", self.cluster.addresses, "--database", self.database_url]
        return [sys.executable, str(Path(__file__).with_name("shop.py")), *flags, *words.split()]

    def shop(self, words: str) -> str:
        return subprocess.check_output(self.command(words), text=True, timeout=servers.PATIENCE).strip()

    def start(self, *services: str) -> None:
        for words in services:
            self.keep(servers.Process(*self.command(words)))

    def keep(self, service: servers.Process) -> None:
        self.cleanup.callback(service.kill)
        self.services.append(service)

    def wait(self, what: str, condition: Callable[[], object]) -> None:
        def check() -> object:
            for service in self.services:
                service.supervise()
            return condition()

        servers.eventually(what, check)

    def wait_for_consumer(self, name: str) -> None:
        def is_done() -> bool:
            status = self.client.get_consumer(name).status
            return status.HasField("pending") and status.pending == 0 and status.scheduled == 0

        self.wait(f"the consumer {name}", is_done)

    def rows(self, query: str) -> list[tuple[Any, ...]]:
        return self.db.execute(query).fetchall()

    def histories(self, prefix: str) -> dict[str, list[raftlog.Operation]]:
        found = defaultdict(list)
        for operation in self.client.read(prefixes=prefix).operations:
            found[operation.subject].append(operation)
        return dict(found)

    def kinds(self, prefix: str) -> dict[str, str]:
        """The types of the events of each subject, such as "placed paid"."""
        return {
            subject: " ".join(operation.headers.get("type", "stub") for operation in history)
            for subject, history in self.histories(prefix).items()
        }

    def erase(self, **selection: object) -> None:
        self.cluster.erase(**selection, through=self.client.read(last=1).searched_through)


class Races(ShopTest):
    """Forces the orders of events that a kill would meet only by luck."""

    members = 1

    def overtaken_by(self, rival: Callable[[], object]) -> raftlog.Client:
        return self.cleanup.enter_context(Overtaken(self.cluster.addresses, rival))

    def deliver(self, operation: raftlog.NewOperation) -> raftlog.Delivery:
        self.client.append_all([operation])
        return raftlog.Delivery(self.client.read(operation.subject).operations[-1], attempt=1)

    def drain_outbox(self) -> None:
        while outbox.relay(self.client, self.db):
            pass

    def test_the_relay_takes_late_rows_once_and_yields_to_another(self) -> None:
        slow = self.connect()
        with slow.transaction():
            outbox.place(slow, "late", "ann")
            outbox.place(self.db, "early", "bob")
            outbox.relay(self.client, self.db)
        # A crash between append and delete leaves this state too.
        self.assertEqual(self.rows("SELECT count(*) FROM shop.outbox"), [(2,)])
        outbox.relay(self.overtaken_by(self.drain_outbox), slow)
        # The last marker must not delete a new row with an old number.
        self.db.execute("TRUNCATE shop.outbox RESTART IDENTITY")
        self.shop("place new cid")
        self.drain_outbox()
        self.assertEqual(self.kinds("orders/"), {f"orders/{name}": "placed" for name in ("early", "late", "new")})

        with self.assertRaises(psycopg.errors.CheckViolation):
            outbox.place(self.db, "line\nbreak", "ann")
        for data in ("no JSON", json.dumps("\0")):
            with self.assertRaises(psycopg.DataError):
                self.db.execute(
                    "INSERT INTO shop.outbox (subject, type, data) VALUES ('orders/1', 'placed', %s)", [data]
                )
        self.erase(subjects=[outbox.MARKER])
        self.assertRaisesRegex(ValueError, "was erased", self.drain_outbox)
        self.client.append("[]", subject=outbox.MARKER)
        largest = "SELECT 'orders/' || repeat('x', 200), repeat('x', 64), repeat('1', 4096) FROM generate_series(1, %s)"
        self.db.execute(f"INSERT INTO shop.outbox (subject, type, data) {largest}", [outbox.BATCH_ROWS])
        self.drain_outbox()
        self.assertEqual(len(self.client.read(prefixes="orders/x").operations), outbox.BATCH_ROWS)

    def test_a_projection_counts_once_after_a_failed_batch_and_beside_another_copy(self) -> None:
        database.create_schema(self.db, "v1", "projection.sql")
        self.client.append_all([event("orders/1", kind) for kind in ("placed", "paid", "shipped")])
        other_copy = partial(projection.project, self.overtaken_by(lambda: None), self.db, "v1")
        self.db.execute("ALTER TABLE v1.orders ADD CONSTRAINT fault CHECK (state <> 'shipped')")
        self.assertRaises(psycopg.errors.CheckViolation, other_copy)
        self.db.execute("ALTER TABLE v1.orders DROP CONSTRAINT fault")
        projection.project(self.overtaken_by(other_copy), self.db, "v1")
        self.assertEqual(self.rows("SELECT state, events FROM v1.orders"), [("shipped", 3)])

    def test_a_step_appends_once_and_is_not_repeated_after_an_erasure(self) -> None:
        paid = self.deliver(event("orders/1", "paid", amount=1))
        rival = partial(saga.run_step, self.client, saga.SHIPPING, paid)
        saga.run_step(self.overtaken_by(rival), saga.SHIPPING, paid)
        other_service = saga.Step("invoices", "paid", lambda _, cause: event(cause.subject, "invoiced"))
        saga.run_step(self.client, other_service, paid)
        self.assertEqual(self.kinds("orders/"), {"orders/1": "paid shipped invoiced"})
        self.erase(prefixes=["orders/", "steps/"])
        saga.run_step(self.client, replace(saga.SHIPPING, work=lambda *_: self.fail("it ships again")), paid)

    def test_the_first_of_payment_and_timeout_wins(self) -> None:
        def time_out() -> None:
            self.client.set_schedule(event("orders/1", "cancelled"), "timeout", after=0)
            self.wait("the timeout", lambda: "cancelled" in self.kinds("orders/")["orders/1"])

        for number in range(4):
            timeouts.place(self.client, f"orders/{number}", timedelta(days=1))
        self.assertEqual(self.shop("pay 0 30"), "paid")
        # A repeat must not set the timeout of the paid order again.
        self.shop("order 0 ann 86400")
        self.assertEqual(timeouts.pay(self.overtaken_by(time_out), "orders/1", 30), "cancelled")
        payer = self.overtaken_by(partial(self.deliver, event("orders/2", "noted")))
        self.assertEqual(timeouts.pay(payer, "orders/2", 30), "paid")
        self.erase(indexes=[self.deliver(event("orders/3", "noted")).operation.index])
        self.assertEqual(timeouts.pay(self.client, "orders/3", 30), "unknown")
        expected = ["placed paid", "placed cancelled", "placed noted paid", "placed stub"]
        self.assertEqual(list(self.kinds("orders/").values()), expected)
        self.assertEqual([pending.subject for pending in self.client.schedules().schedules], ["orders/3"])

    def test_only_a_reminder_that_is_still_set_rings(self) -> None:
        for name in ("cancelled", "moved", "erased", "kept"):
            reminders.remind(self.client, name, datetime.now(UTC) + timedelta(days=1))
        self.assertTrue(reminders.cancel(self.client, "cancelled"))
        self.erase(subjects=["reminders/erased"])
        self.shop("remind moved 0")
        self.wait("the moved reminder", lambda: self.kinds("reminders/"))
        self.assertFalse(reminders.cancel(self.client, "moved"))
        self.assertEqual(self.kinds("reminders/"), {"reminders/moved": "due"})
        self.assertEqual([pending.subject for pending in self.client.schedules().schedules], ["reminders/kept"])


class Kills(ShopTest):
    """Kills the services while they work, runs two copies of each, and kills the leader."""

    members = 3

    def declare(self, name: str, settings: raftlog.ConsumerSettings) -> None:
        self.client.declare_consumer(name, replace(settings, lease_timeout=LEASE_TIMEOUT))

    def crash_and_double(self) -> None:
        """Kills all services, and starts two copies of each."""
        killed = list(self.services)
        for service in killed:
            service.kill()
        for service in killed:
            service.start()
            self.keep(servers.Process(*service.command))

    def wait_for_more(self, prefix: str, after: int) -> None:
        self.wait(prefix, lambda: self.client.read(prefixes=prefix, from_index=after + 1, limit=1).operations)

    def wait_for_projection(self, version: str, expected: dict[str, str]) -> None:
        publish = servers.Process(*self.command(f"publish {version}"))
        self.cleanup.callback(publish.kill)
        self.wait(f"the projection {version}", publish.has_succeeded)
        table = {subject: rest for subject, *rest in self.rows("SELECT subject, state, events FROM shop.orders")}
        self.assertEqual(table, {order: [kinds.split()[-1], len(kinds.split())] for order, kinds in expected.items()})

    def test_orders_pass_once_through_outbox_saga_and_projection(self) -> None:
        self.declare("shipping", saga.SETTINGS)
        self.declare("refunds", saga.SETTINGS)
        self.start("relay", "shipping", "refunds", "project v1")
        expected: dict[str, str] = {}

        def check_out(count: int) -> None:
            for number in range(len(expected), len(expected) + count):
                order = f"orders/{number}"
                excess = number % 2
                outbox.place(self.db, str(number), "ann")
                row = [order, json.dumps({"amount": partners.INSURED_AMOUNT_MAX + excess})]
                self.db.execute("INSERT INTO shop.outbox (subject, type, data) VALUES (%s, 'paid', %s)", row)
                expected[order] = "placed paid rejected refunded" if excess else "placed paid shipped"

        for fault in (self.crash_and_double, self.cluster.kill_leader):
            before = self.client.read(last=1).searched_through
            check_out(30)
            self.wait_for_more("steps/", before)
            check_out(5)
            fault()
        self.wait("an empty outbox", lambda: not self.rows("SELECT 1 FROM shop.outbox LIMIT 1"))
        steps = sum(len(kinds.split()) - len(["placed", "paid"]) for kinds in expected.values())
        self.wait("all steps", lambda: len(self.client.read(prefixes="steps/").operations) >= steps)
        self.client.reset_consumer("refunds", "first")
        self.wait_for_consumer("shipping")
        self.wait_for_consumer("refunds")
        self.assertEqual(self.kinds("orders/"), expected)

        # The running version forgets erased orders, and a rebuild beside it comes to the same table.
        placed = self.client.read("orders/5").operations[0]
        self.erase(subjects=["orders/1"], prefixes=["orders/2"], indexes=[placed.index], force=True)
        erased = {"orders/1", "orders/5", *(order for order in expected if order.startswith("orders/2"))}
        for name, tags in (("both", ["a", "b"]), ("one", ["a"]), ("inside", ["c"]), ("outside", ["c"])):
            self.client.append("{}", subject=f"orders/{name}", headers={"type": "placed"}, tags=tags)
            expected[f"orders/{name}"] = "placed"
        self.erase(tags=[["a", "b"]])
        self.erase(subjects=["orders/inside", "orders/one"], tags=[["c"], ["d"]])
        erased |= {"orders/both", "orders/inside"}
        kept = {order: kinds for order, kinds in expected.items() if order not in erased}
        self.start("project v2")
        self.wait_for_projection("v1", kept)
        self.wait_for_projection("v2", kept)

    def test_reminders_ring_once_and_not_early_behind_distant_ones(self) -> None:
        began = datetime.now(UTC)
        for number in range(50):
            reminders.remind(self.client, f"distant/{number}", began + timedelta(days=1000))
        near = {f"near/{number}": began + timedelta(seconds=4 - number / 10) for number in range(40)}
        for name, due in near.items():
            reminders.remind(self.client, name, due)
        self.cluster.kill_leader()
        self.wait("all to ring", lambda: len(self.kinds("reminders/")) >= len(near))
        self.assertEqual(self.kinds("reminders/"), {f"reminders/{name}": "due" for name in near})
        for name, due in near.items():
            [rung] = self.client.read(f"reminders/{name}").operations
            self.assertGreaterEqual(rung.time or began, due)

    def test_each_of_1000_payments_at_the_deadline_ends_as_paid_or_cancelled(self) -> None:
        seconds_to_pay = 2
        orders = [f"orders/{number}" for number in range(1000)]
        group = 10
        answers: dict[str, str] = {}

        def shop_late(first: int) -> None:
            """Places some orders, and pays them around their deadline."""
            own = orders[first : first + group]
            chance = random.Random(first)
            time.sleep(chance.uniform(0, seconds_to_pay))
            for order in own:
                timeouts.place(self.client, order, timedelta(seconds=seconds_to_pay))
            deadline = time.time() + seconds_to_pay
            time.sleep(max(0, deadline + chance.uniform(-0.2, 0.1) - time.time()))
            for order in own:
                answers[order] = timeouts.pay(self.client, order, amount=1)

        with ThreadPoolExecutor(max_workers=34) as pool:
            customers = pool.map(shop_late, range(0, len(orders), group))
            self.wait("the first payments", lambda: len(answers) >= 450)
            # These two have a certain outcome on any host.
            timeouts.place(self.client, "orders/prompt", timedelta(days=1))
            timeouts.pay(self.client, "orders/prompt", amount=1)
            timeouts.place(self.client, "orders/unpaid", timedelta(seconds=seconds_to_pay))
            self.cluster.kill_leader()
            list(customers)
        self.wait("the last timeout", lambda: self.kinds("orders/unpaid") != {"orders/unpaid": "placed"})
        self.assertEqual(self.client.schedules(prefix="orders/").schedules, [])

        print(f"{list(answers.values()).count('paid')} of {len(orders)} payments were in time", file=sys.stderr)
        expected = {order: f"placed {answers[order]}" for order in orders}
        expected |= {"orders/prompt": "placed paid", "orders/unpaid": "placed cancelled"}
        self.assertEqual(self.kinds("orders/"), expected)
        for placed, ended in self.histories("orders/").values():
            if ended.headers["type"] == "cancelled":
                self.assertGreaterEqual(ended.time_micros - placed.time_micros, seconds_to_pay * MICROS, ended)


if __name__ == "__main__":
    match sys.argv:
        case [program, binaries, postgres_binaries, pgbouncer, base_port, *tests]:
            ShopTest.binaries = Path(binaries)
            ShopTest.base_port = int(base_port)
            with servers.postgres(Path(postgres_binaries), Path(pgbouncer)) as ShopTest.database_url:
                unittest.main(argv=[program, *tests])
        case _:
            sys.exit(__doc__)
