"""The operations and queries that clients send, as text.

Operations, and their results:

    open ACCOUNT AMOUNT            done, or refused: ...
    transfer ID FROM TO AMOUNT     done, or refused: ...

Queries, and their answers:

    balance ACCOUNT    the balance; OUT_OF_RANGE if there is no such account
    total              the sum of all balances
    transfers          the number of transfers
    journal INDEX      up to 250 transfers from that operation on, a line each: INDEX ID FROM TO AMOUNT

Names and IDs have 1 to 64 letters, digits, dots, hyphens and underscores; an amount is a number without a sign. Any
other operation changes nothing, and its result begins with `invalid`.
"""

from __future__ import annotations

import re
from dataclasses import dataclass

NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")
# Every number with 18 digits fits into sqlite's integers.
NUMBER = re.compile(r"[0-9]{1,18}")


class Invalid(Exception):
    """The text is not a valid operation or query."""


@dataclass(frozen=True)
class Open:
    account: str
    amount: int


@dataclass(frozen=True)
class Transfer:
    id: str
    payer: str
    payee: str
    amount: int


@dataclass(frozen=True)
class Balance:
    account: str


@dataclass(frozen=True)
class Total:
    pass


@dataclass(frozen=True)
class Transfers:
    pass


@dataclass(frozen=True)
class Journal:
    first: int


Command = Open | Transfer
Query = Balance | Total | Transfers | Journal


def parse_command(operation: bytes) -> Command:
    words = _words(operation)
    if len(words) == 3 and words[0] == "open":
        return Open(_name(words[1]), _number(words[2]))
    if len(words) == 5 and words[0] == "transfer":
        _, id, payer, payee, amount = words
        return Transfer(_name(id), _name(payer), _name(payee), _number(amount))
    raise Invalid("open ACCOUNT AMOUNT, or transfer ID FROM TO AMOUNT")


def parse_query(query: bytes) -> Query:
    words = _words(query)
    if words == ["total"]:
        return Total()
    if words == ["transfers"]:
        return Transfers()
    if len(words) == 2 and words[0] == "balance":
        return Balance(_name(words[1]))
    if len(words) == 2 and words[0] == "journal":
        return Journal(_number(words[1]))
    raise Invalid("unknown query: the ledger answers balance ACCOUNT, total, transfers and journal INDEX")


def _words(text: bytes) -> list[str]:
    try:
        return text.decode("ascii").split(" ")
    except UnicodeDecodeError:
        raise Invalid("not all of it is ASCII") from None


def _name(word: str) -> str:
    if NAME.fullmatch(word) is None:
        raise Invalid("a name is 1 to 64 letters, digits, dots, hyphens and underscores")
    return word


def _number(word: str) -> int:
    if NUMBER.fullmatch(word) is None:
        raise Invalid("a number is 1 to 18 digits")
    return int(word)
