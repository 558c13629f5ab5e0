"""Runs a case on both servers and classifies the first step whose results differ."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

import indexes
from case import Case, Family
from servers import Failure, Server
from values import Document, are_equal, have_same_rows, render


class Kind(Enum):
    WRONG_RESULT = "wrong result"
    WE_REJECT = "we reject"
    WE_ACCEPT = "we accept"
    OTHER_CODE = "other code"


@dataclass(frozen=True)
class Difference:
    family: Family
    case: Case
    step: int
    expected: Any
    actual: Any

    @property
    def codes(self) -> tuple[int | None, int | None]:
        """The error codes of mongod and cstore."""
        expected, actual = (result.code if isinstance(result, Failure) else None for result in (self.expected, self.actual))
        return expected, actual

    @property
    def kind(self) -> Kind:
        expected, actual = self.codes
        if expected is None:
            return Kind.WRONG_RESULT if actual is None else Kind.WE_REJECT
        return Kind.WE_ACCEPT if actual is None else Kind.OTHER_CODE


_PER_DOCUMENT_STAGES = {"$graphLookup", "$match", "$project", "$addFields", "$set", "$unset", "$replaceWith", "$unwind"}
_CLASSIC_ENGINE = (
    {"setParameter": 1, "internalQueryFrameworkControl": "forceClassicEngine"},
    {"setParameter": 1, "internalQueryFrameworkControl": "trySbeRestricted"},
)
_NO_OPTIMIZER = (
    {"configureFailPoint": "disablePipelineOptimization", "mode": "alwaysOn"},
    {"configureFailPoint": "disablePipelineOptimization", "mode": "off"},
)


@dataclass(frozen=True)
class Comparison:
    mongod: Server
    cstore: Server

    def difference(self, family: Family, case: Case) -> Difference | None:
        results = zip(family.observe(self.mongod, case), family.observe(self.cstore, case), strict=True)
        for step, (expected, actual) in enumerate(results):
            if not are_equal(expected, actual):
                return Difference(family, case, step, expected, actual)
        return None

    def depends_on_plan(self, difference: Difference) -> bool:
        """Whether mongod itself returns cstore's result with its other engine, without its optimizer, or without indexes."""
        family, case = difference.family, difference.case
        if "pipeline" in case.request or "expression" in case.request:
            with self._setting(*_CLASSIC_ENGINE):
                if not self.difference(family, case):
                    return True
                with self._setting(*_NO_OPTIMIZER):
                    if not self.difference(family, case):
                        return True
        if family.has_one_plan or case.indexes in (indexes.NONE, indexes.UNIQUE) or "hint" in case.request:
            return False
        unindexed = replace(case, indexes=indexes.NONE)
        return not self.difference(family, unindexed) and self._ignores_indexes(family, case, unindexed)

    def depends_on_earlier_searches(self, difference: Difference) -> bool:
        """Whether mongod itself returns cstore's rows of a $graphLookup when it gets one input document at a time."""
        if difference.kind != Kind.WRONG_RESULT:
            return False
        case = difference.case
        stages = {name for stage in case.request.get("pipeline", []) for name in stage}
        if "$graphLookup" not in stages or stages - _PER_DOCUMENT_STAGES or have_same_rows(difference.expected, difference.actual):
            return False
        parts = [difference.family.observe(self.mongod, replace(case, documents=[it]))[0] for it in case.documents]
        return all(isinstance(it, list) for it in parts) and have_same_rows([row for it in parts for row in it], difference.actual)

    def _ignores_indexes(self, family: Family, case: Case, unindexed: Case) -> bool:
        """Whether cstore returns the same with and without indexes."""
        with_indexes, without = (family.observe(self.cstore, it) for it in (case, unindexed))
        return render(_sorted_rows(with_indexes)) == render(_sorted_rows(without)) and (
            "sort" not in case.request or render(with_indexes) == render(without)
        )

    @contextmanager
    def _setting(self, enable: Document, disable: Document) -> Iterator[None]:
        self.mongod.require(enable, "admin")
        try:
            yield
        finally:
            self.mongod.require(disable, "admin")


def _sorted_rows(results: list[Any]) -> list[Any]:
    return [sorted(map(render, result)) if isinstance(result, list) else result for result in results]
