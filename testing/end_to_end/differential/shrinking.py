"""Reduces a difference to a small case with the same classification and error codes."""

import re
from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from typing import Any

import indexes
from case import Case
from comparison import Comparison, Difference
from intended import is_only_field_order
from values import Document, have_same_rows, render

_ATTEMPTS_MAX = 400


def shrink(comparison: Comparison, difference: Difference) -> Difference:
    """Greedy. After a success it continues at the same position, since earlier candidates have just failed."""
    family = difference.family
    tried = {repr(difference.case)}
    position, progressed = 0, False
    for _ in range(_ATTEMPTS_MAX):
        candidate = next(islice(_smaller_cases(difference.case), position, None), None)
        if candidate is None:
            if not progressed:
                break
            position, progressed = 0, False
            continue
        is_new = (text := repr(candidate)) not in tried
        tried.add(text)
        smaller = comparison.difference(family, candidate) if is_new and family.is_specified(candidate) else None
        if smaller and _is_same_kind(smaller, difference) and not comparison.depends_on_plan(smaller):
            difference, progressed = smaller, True
        else:
            position += 1
    return difference


def _is_same_kind(smaller: Difference, difference: Difference) -> bool:
    """The rules see only the shrunk case, so a difference of values must not become one of field order, or the reverse."""
    expected, actual = smaller.expected, smaller.actual
    # A different order of fields can conceal a wrong order of rows.
    is_row_order = isinstance(expected, list) and isinstance(actual, list) and have_same_rows(expected, actual)
    return smaller.codes == difference.codes and (is_row_order or is_only_field_order(smaller) == is_only_field_order(difference))


def _smaller_cases(case: Case) -> Iterator[Case]:
    mentioned = {"_id", *re.findall(r"\w+", render(case.request))}
    documents, foreign = ([_only(mentioned, it) for it in side] for side in (case.documents, case.foreign))
    yield replace(case, documents=documents, foreign=foreign)
    if case.indexes != indexes.NONE and "hint" not in case.request:
        yield replace(case, indexes=indexes.NONE)
    yield from (replace(case, documents=it) for it in _shorter(case.documents))
    yield from (replace(case, foreign=it) for it in _shorter(case.foreign))
    yield from (replace(case, request=it) for it in _smaller_members(case.request))
    yield from (replace(case, documents=it) for it in _smaller_documents(case.documents))
    yield from (replace(case, foreign=it) for it in _smaller_documents(case.foreign))


def _only(names: set[str], document: Document) -> Document:
    return {name: value for name, value in document.items() if name in names}


def _shorter(values: list[Any]) -> Iterator[list[Any]]:
    if len(values) > 3:
        yield values[: len(values) // 2]
        yield values[len(values) // 2 :]
    for position in range(len(values)):
        yield values[:position] + values[position + 1 :]


def _smaller_documents(documents: list[Document]) -> Iterator[list[Document]]:
    for position, document in enumerate(documents):
        fields = {name: value for name, value in document.items() if name != "_id"}
        for smaller in _smaller_members(fields):
            yield [*documents[:position], {"_id": document["_id"], **smaller}, *documents[position + 1 :]]


def _smaller_members(document: Document) -> Iterator[Document]:
    yield from map(dict, _shorter(list(document.items())))
    for name, value in document.items():
        yield from ({**document, name: smaller} for smaller in _smaller(value))


def _smaller(value: Any) -> Iterator[Any]:
    if isinstance(value, dict):
        # Replaces an operator by one of its operands.
        for name, operands in value.items():
            if name.startswith("$") and len(value) == 1:
                members = operands.values() if isinstance(operands, dict) else operands
                yield from (it for it in members if isinstance(it, dict)) if isinstance(operands, dict | list) else ()
                if isinstance(operands, dict):
                    yield operands
        yield from _smaller_members(value)
    elif isinstance(value, list):
        yield from _shorter(value)
        for position, member in enumerate(value):
            yield from ([*value[:position], smaller, *value[position + 1 :]] for smaller in _smaller(member))
