"""Decides whether MongoDB specifies the result of a pipeline, and the order of its rows."""

from dataclasses import dataclass, replace
from typing import Any

from generators.pipelines import SET_FIELD
from values import Document, names, walk


@dataclass(frozen=True)
class Rows:
    """What is known about the documents between two stages."""

    is_ordered: bool
    # Whether sorting by `_id` leaves no ties.
    has_unique_id: bool = True
    # Whether the collections have indexes, which decide the order of a join's matches.
    is_indexed: bool = False


def after(pipeline: Any, rows: Rows) -> Rows | None:
    """None if a stage depends on an unspecified order, or if shrinking has broken the pipeline's structure."""
    if not isinstance(pipeline, list):
        return None
    for stage in pipeline:
        if not isinstance(stage, dict) or len(stage) != 1:
            return None
        [(name, argument)] = stage.items()
        following = _after_stage(name, argument if isinstance(argument, dict) else {"path": argument}, rows)
        if following is None:
            return None
        rows = following
    return rows


def _after_stage(name: str, argument: Document, rows: Rows) -> Rows | None:
    rankings = [it["sortBy"] for it in walk(argument) if isinstance(it, dict) and "sortBy" in it]
    breaks_ties = rows.has_unique_id and all(isinstance(it, dict) and "_id" in it for it in rankings)
    match name:
        case "$match" | "$redact" | "$unset" | "$addFields":
            return rows
        case "$project":
            return replace(rows, has_unique_id=rows.has_unique_id and bool(argument.get("_id", 1)))
        case "$replaceWith":
            return replace(rows, has_unique_id=False)
        case "$unwind":
            return replace(rows, has_unique_id=False, is_ordered=rows.is_ordered and argument.get("path") != f"${SET_FIELD}")
        case "$sort":
            return replace(rows, is_ordered=rows.has_unique_id and "_id" in argument)
        case "$limit" | "$skip":
            return rows if rows.is_ordered else None
        case "$count":
            return replace(rows, is_ordered=True, has_unique_id=False)
        case "$group" | "$bucket" | "$bucketAuto" | "$sortByCount":
            # Order decides which of several equal values, such as 1 and 1.0, represents a group.
            if not rows.is_ordered or (rankings and not breaks_ties):
                return None
            key = argument.get("_id", "")
            return replace(rows, is_ordered=name.startswith("$bucket"), has_unique_id=key is None or isinstance(key, dict))
        case "$lookup" | "$graphLookup":
            return rows if argument.get("as") == SET_FIELD or (name == "$lookup" and not rows.is_indexed) else None
        case "$densify" if not rows.has_unique_id:
            # A group key can be any number, so the range could be enormous.
            return None
        case "$unionWith" | "$densify":
            return replace(rows, is_ordered=False, has_unique_id=False)
        case "$setWindowFields" | "$fill":
            only_ranks = names(argument.get("output")) <= {"z", "$rank", "$denseRank"}
            return replace(rows, is_ordered=False) if only_ranks or (breaks_ties and "sortBy" in argument) else None
        case "$facet":
            facets = [after(pipeline, rows) for pipeline in argument.values()]
            return replace(rows, is_ordered=True, has_unique_id=False) if all(it and it.is_ordered for it in facets) else None
    return None
