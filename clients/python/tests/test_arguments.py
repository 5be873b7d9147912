"""The standard library's types become a context without Pydantic, and without loss."""

import enum
import sys
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import ip_network
from pathlib import PurePosixPath
from typing import Annotated, Any, Optional
from uuid import UUID

import pytest

from approval_client import Gate, Operation, tools
from approval_client.arguments import model_arguments


@pytest.fixture(autouse=True)
def without_pydantic(monkeypatch):
    monkeypatch.setitem(sys.modules, "pydantic", None)


class Size(enum.Enum):
    SMALL = "s"


@dataclass
class Refund:
    amount: Decimal


@dataclass
class Charge(Refund):
    pass


def test_gated_tool_takes_a_decimal(run):
    def operation(**_):
        return Operation(workspace_id="an approval is consumed", action="refund", on_behalf_of="sam")

    @tools.gated(Gate(run["endpoints"]["server"]), operation)
    def refund(amount: Decimal) -> Decimal:
        return amount

    assert refund(Decimal("0.10")) == Decimal("0.10")


@pytest.mark.parametrize(
    ("value", "declared", "expected"),
    [
        (Decimal("12345678901234567890.1234567890120"), Decimal, "12345678901234567890.1234567890120"),
        (Decimal("9E+6"), None, "9000000"),
        (Decimal("0.10"), Annotated[Optional[Decimal], "an amount"], "0.10"),  # noqa: UP045 (both forms must work)
        (Decimal("0.10"), Decimal | int | None, "0.10"),
        (Fraction(1, 3), Fraction, "1/3"),
        (date(2026, 12, 24), Any, "2026-12-24"),
        (datetime(2026, 12, 24, 1, 2, 3, 4, UTC), datetime, "2026-12-24T01:02:03.000004+00:00"),
        (time(1, 2), time, "01:02:00"),
        (timedelta(days=2, microseconds=1), timedelta, "2 days, 0:00:00.000001"),
        (UUID(int=1), UUID, "00000000-0000-0000-0000-000000000001"),
        (PurePosixPath("/srv/../etc"), None, "/srv/../etc"),
        (ip_network("10.0.0.0/8"), None, "10.0.0.0/8"),
        (b"text", bytes, "text"),
        (Size.SMALL, Size, "s"),
        ({"b", "a"}, set[str], ["a", "b"]),
        ((1, Decimal("1")), tuple[int, Decimal], [1, "1"]),
        ((Decimal("1"), Decimal("2")), tuple[Decimal, ...], ["1", "2"]),
        ({"a": [Refund(Decimal("1.50"))]}, dict[str, list[Refund]], {"a": [{"amount": "1.50"}]}),
    ],
)
def test_value_is_converted(value, declared, expected):
    assert model_arguments({"x": value}, {"x": declared}) == {"x": expected}


def with_hidden_state():
    refund = Refund(Decimal(1))
    refund.account = "another"
    return refund


def cyclic():
    items = []
    items.append(items)
    return items


@pytest.mark.parametrize(
    ("value", "declared"),
    [
        (Decimal("NaN"), Decimal),
        (Decimal("1E+999999"), Decimal),
        (b"\xff", bytes),
        (Decimal(1), Decimal | str),
        (Charge(Decimal(1)), Refund),
        ([Charge(Decimal(1))], list[Refund | Charge]),
        ((Decimal(1), Decimal(2)), tuple[Decimal]),
        (with_hidden_state(), Refund),
        ({Decimal(1): 1, "1": 2}, None),
        (cyclic(), None),
        (object(), None),
    ],
)
def test_value_that_could_look_like_another_is_refused(value, declared):
    with pytest.raises(ValueError, match="^x "):
        model_arguments({"x": value}, {"x": declared})
