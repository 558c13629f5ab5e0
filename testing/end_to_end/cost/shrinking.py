"""Reduces a query to a small one with the same kind of excess."""

import time
from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from comparison import Comparison, Excess, Outcome
from queries import Query

# These parts select a variant of an operator or name its inputs, so a query is invalid without them.
_REQUIRED = {"pipeline", "key", "from", "as", "localField", "foreignField", "$regex", "locale", "input", "cond", "vars", "in"}
# A longer list loses halves, not single elements.
_ELEMENTS_MAX = 8


def shrink(comparison: Comparison, outcome: Outcome, excess: Excess, seconds: float) -> Outcome:
    """Greedy. After a success it continues at the same position, since earlier candidates have just failed."""
    deadline = time.monotonic() + seconds
    position = 0
    while time.monotonic() < deadline and position < len(candidates := list(_smaller_queries(outcome.query))):
        smaller = comparison.outcome(candidates[position])
        if smaller and excess in smaller.excesses():
            outcome = smaller
        else:
            position += 1
    return outcome


def _smaller_queries(query: Query) -> Iterator[Query]:
    if query.view:
        yield replace(query, view=[])
    yield from (replace(query, arguments=it) for it in _smaller(query.arguments))
    yield from (replace(query, view=it) for it in _smaller(query.view) if it)


def _smaller(value: Any) -> Iterator[Any]:
    """Removes outer parts before inner ones."""
    if isinstance(value, dict):
        if len(value) > 1:
            yield from (dict(it) for it in _shorter(list(value.items())) if _REQUIRED & value.keys() <= dict(it).keys())
        for name, part in value.items():
            yield from ({**value, name: it} for it in _smaller(part))
    elif isinstance(value, list):
        yield from _shorter(value)
        if len(value) <= _ELEMENTS_MAX:
            for position, part in enumerate(value):
                yield from ([*value[:position], it, *value[position + 1 :]] for it in _smaller(part))


def _shorter(items: list[Any]) -> Iterator[list[Any]]:
    if len(items) > _ELEMENTS_MAX:
        yield from (items[: len(items) // 2], items[len(items) // 2 :])
    else:
        yield from (items[:it] + items[it + 1 :] for it in range(len(items)))
