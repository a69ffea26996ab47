"""The commands and services of an example shop. Any number of copies of each service may run."""

import argparse
import logging
import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from functools import partial

import database
import outbox
import projection
import psycopg
import reminders
import saga
import timeouts

import raftlog

IDLE_SECONDS = 0.2
# A copy of the projection that was overtaken leaves the work to the other for this long.
STANDBY_SECONDS = 1
DRAIN_SECONDS = 20


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--cluster", default="127.0.0.1:5001", help="addresses of nodes (default: %(default)s)")
    parser.add_argument("--database", default="dbname=shop", help="connection to PostgreSQL (default: %(default)s)")
    commands = parser.add_subparsers(dest="command", required=True)
    place = commands.add_parser("place", help="place an order, through the outbox")
    place.add_argument("number")
    place.add_argument("customer")
    order = commands.add_parser("order", help="place an order that is cancelled unless it is paid in time")
    order.add_argument("number")
    order.add_argument("customer")
    order.add_argument("seconds", type=float, help="the time to pay")
    pay = commands.add_parser("pay", help="pay an order, and print how it has ended")
    pay.add_argument("number")
    pay.add_argument("amount", type=int)
    remind = commands.add_parser("remind", help="set or move a reminder")
    remind.add_argument("name")
    remind.add_argument("seconds", type=float, help="from now")
    commands.add_parser("publish", help="show a version of the projection to readers").add_argument("version")
    commands.add_parser("project", help="service: keep a version of the projection").add_argument("version")
    commands.add_parser("relay", help="service: move events from the outbox to the log")
    commands.add_parser("shipping", help="service: ship paid orders")
    commands.add_parser("refunds", help="service: pay rejected orders back")
    return parser.parse_args()


def run(client: raftlog.Client, arguments: argparse.Namespace) -> None:
    match arguments.command:
        case "order":
            time_to_pay = timedelta(seconds=arguments.seconds)
            timeouts.place(client, f"orders/{arguments.number}", time_to_pay, customer=arguments.customer)
        case "pay":
            print(timeouts.pay(client, f"orders/{arguments.number}", arguments.amount))
        case "remind":
            due = datetime.now(UTC) + timedelta(seconds=arguments.seconds)
            reminders.remind(client, arguments.name, due)
        case "shipping":
            consume(client, "shipping", saga.SETTINGS, partial(saga.run_step, client, saga.SHIPPING))
        case "refunds":
            consume(client, "refunds", saga.SETTINGS, partial(saga.run_step, client, saga.REFUNDS))
        case _:
            with database.connect(arguments.database) as db:
                database.create_schema(db, "shop", "schema.sql")
                run_with_database(client, db, arguments)


def run_with_database(client: raftlog.Client, db: database.Database, arguments: argparse.Namespace) -> None:
    match arguments.command:
        case "place":
            outbox.place(db, arguments.number, arguments.customer)
        case "publish":
            database.create_schema(db, arguments.version, "projection.sql")
            projection.publish(client, db, arguments.version)
        case "project":
            database.create_schema(db, arguments.version, "projection.sql")
            while True:
                projection.project(client, db, arguments.version)
                time.sleep(STANDBY_SECONDS)
        case "relay":
            poll(partial(outbox.relay, client, db))


def poll(work: Callable[[], bool]) -> None:
    while True:
        if not work():
            time.sleep(IDLE_SECONDS)


def consume(
    client: raftlog.Client, name: str, settings: raftlog.ConsumerSettings, handler: Callable[[raftlog.Delivery], None]
) -> None:
    """Runs a worker until SIGTERM."""
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    client.consume(name, settings, handler, stop=stop, drain=DRAIN_SECONDS)


def main() -> int:
    arguments = parse_arguments()
    logging.basicConfig(format=f"{arguments.command}: %(message)s")
    try:
        with raftlog.Client(arguments.cluster) as client:
            run(client, arguments)
    except (TimeoutError, raftlog.OutcomeUnknownError, psycopg.OperationalError) as error:
        logging.error("%s; run it again", " ".join(str(error).split()))
        return os.EX_TEMPFAIL
    except (raftlog.Error, psycopg.Error, ValueError, OverflowError) as error:
        logging.error("%s", " ".join(str(error).split()))
        return 1
    except KeyboardInterrupt:
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
