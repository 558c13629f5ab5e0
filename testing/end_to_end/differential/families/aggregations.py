"""Expressions, and pipelines without and with indexes."""

from collections.abc import Callable, Iterator
from random import Random
from typing import Any

import indexes
from case import Case, Family
from families import ordering
from generators import data, expressions, pipelines
from generators.data import chance
from servers import Failure, Server
from values import Document, unordered, walk


def _generate_expressions(rng: Random) -> Iterator[Case]:
    for _ in range(4):
        documents = data.documents(rng, 2)
        for _ in range(30):
            yield Case(documents, indexes.NONE, {"expression": expressions.expression(rng, rng.choice([1, 2, 2, 3]))})


def _observe_expression(server: Server, case: Case) -> list[Any]:
    stage = {"$replaceWith": {"r": expressions.with_sorted_sets(case.request["expression"])}}
    return [server.rows({"aggregate": case.load(server), "pipeline": [stage], "cursor": {}})]


def _result_order(case: Case) -> ordering.Rows | None:
    is_indexed = case.indexes != indexes.NONE
    return ordering.after(case.request.get("pipeline"), ordering.Rows(is_ordered=not is_indexed, is_indexed=is_indexed))


def pipeline_family(name: str, count: int, central: Callable[[Random], list[Document]], others: float) -> Family:
    """Pipelines of the `central` stages, with more before and after them with probability `others`."""

    def generate(rng: Random) -> Iterator[Case]:
        documents, foreign, index_set = data.documents(rng, 7), data.documents(rng, 5), indexes.choose(rng)
        remaining = count
        while remaining > 0:
            before, after, last = (pipelines.stages(rng) if chance(rng, others) else [] for _ in range(3))
            request = {"pipeline": before + central(rng) + after + last}
            for case in (Case(documents, it, request, foreign) for it in (indexes.NONE, index_set)):
                if _result_order(case):
                    remaining -= 1
                    yield case

    return Family(name, generate, _observe_pipeline, lambda case: _result_order(case) is not None)


def _observe_pipeline(server: Server, case: Case) -> list[Any]:
    pipeline = _with_foreign(case.request["pipeline"], lambda: case.load(server, "foreign"))
    rows = server.rows({"aggregate": case.load(server), "pipeline": pipeline, "cursor": {}})
    if isinstance(rows, Failure):
        return [rows]
    for member in reversed(list(walk(rows))):
        if isinstance(member, dict) and isinstance(values := member.get(pipelines.SET_FIELD), list):
            values[:] = unordered(values)
    order = _result_order(case)
    return [rows if order and order.is_ordered else unordered(rows)]


def _with_foreign(value: Any, load: Callable[[], str]) -> Any:
    if isinstance(value, list):
        return [_with_foreign(member, load) for member in value]
    if isinstance(value, dict):
        return {name: _with_foreign(member, load) for name, member in value.items()}
    return load() if value == pipelines.FOREIGN else value


EXPRESSIONS = Family("expressions", _generate_expressions, _observe_expression, lambda case: "expression" in case.request)
PIPELINES = pipeline_family("pipelines", 50, pipelines.stages, others=0.6)
JOINS = pipeline_family("joins", 20, pipelines.join, others=0.15)
WINDOWS = pipeline_family("windows", 20, pipelines.window, others=0.15)
