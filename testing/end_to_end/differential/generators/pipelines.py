"""Aggregation stages. An array whose order is unspecified is always stored in the field `set`."""

from random import Random
from typing import Any

from generators import data, filters, projections
from generators.data import chance, one_of, optional, several
from generators.expressions import total_expression
from values import Document

SET_FIELD = "set"
# Replaced by the name of the foreign collection when the pipeline is sent.
FOREIGN = "<foreign>"


def _field(rng: Random) -> str:
    return "$" + data.path(rng, positions=False)


def _accumulator(rng: Random) -> Document:
    ranking = {"sortBy": {rng.choice(["n", "s", "g"]): rng.choice([1, -1]), "_id": 1}, "output": _field(rng)}
    return one_of(
        rng,
        lambda: {rng.choice(["$sum", "$avg"]): rng.choice(["$n", "$g", 1, _field(rng)])},
        lambda: {rng.choice(["$min", "$max", "$first", "$last", "$push"]): _field(rng)},
        lambda: {rng.choice(["$min", "$max", "$first", "$last", "$push"]): total_expression(rng)},
        lambda: {rng.choice(["$firstN", "$lastN", "$minN", "$maxN"]): {"input": _field(rng), "n": rng.randint(1, 3)}},
        lambda: rng.choice([{"$top": ranking}, {"$bottom": ranking}, {"$topN": ranking | {"n": 2}}, {"$count": {}}]),
    )


def _outputs(rng: Random) -> Document:
    outputs = {name: _accumulator(rng) for name in rng.sample(["a", "b", "n"], rng.randint(0, 2))}
    return outputs | optional(rng, 0.15, **{SET_FIELD: {"$addToSet": _field(rng)}})


def _grouping(rng: Random) -> Document:
    key = rng.choice([None, "$g", "$g", _field(rng), {"x": _field(rng)}, {"x": "$g", "y": _field(rng)}])
    choices: list[Document] = [
        {"$group": {"_id": key, **_outputs(rng)}},
        {"$bucket": {"groupBy": _field(rng), "boundaries": [0, 2, 4], "default": "other", "output": _outputs(rng)}},
        {"$bucketAuto": {"groupBy": rng.choice(["$n", "$g", "$s", "$_id"]), "buckets": rng.randint(1, 4)}},
        {"$sortByCount": _field(rng)},
        {"$count": "n"},
    ]
    return rng.choices(choices, [10, 2, 1, 1, 1])[0]


def _unwind(rng: Random) -> Document:
    options = optional(rng, 0.4, preserveNullAndEmptyArrays=True, includeArrayIndex=rng.choice(["z", "n", "o.z"]))
    return {"$unwind": {"path": rng.choice(["$l", "$d", "$a", _field(rng)]), **options}}


def join(rng: Random) -> list[Document]:
    target = rng.choice([SET_FIELD, SET_FIELD, "d", "o.z"])
    equality: Document = {"localField": data.path(rng), "foreignField": data.path(rng)}
    correlated = {"$match": {"$expr": {rng.choice(["$eq", "$eq", "$lt", "$gte"]): [_field(rng), "$$v"]}}}
    tail = rng.choice([{"$project": {"v": "$$v"}}, {"$project": {"a": 1}}, {"$count": "n"}, {"$match": filters.query(rng, 0)}])
    nested: Document = {"let": {"v": _field(rng)}, "pipeline": [correlated, tail][rng.randint(0, 1) :]}
    graph = {"startWith": _field(rng), "connectFromField": data.path(rng, False), "connectToField": data.path(rng, False)}
    graph_options = optional(rng, 0.4, maxDepth=rng.randint(0, 2), depthField="z", restrictSearchWithMatch=filters.query(rng, 0))
    lookup = {"$lookup": {"from": FOREIGN, **rng.choice([equality, equality, nested, equality | nested]), "as": target}}
    unwind = {"$unwind": {"path": "$" + target, **optional(rng, 0.4, preserveNullAndEmptyArrays=True)}}
    return rng.choices(
        [
            [lookup],
            [lookup, unwind],
            [lookup, unwind, {"$match": {f"{target}.{data.path(rng)}": filters.condition(rng, 1)}}],
            [{"$graphLookup": {"from": FOREIGN, **graph, **graph_options, "as": SET_FIELD}}],
            [{"$unionWith": {"coll": FOREIGN, "pipeline": [{"$match": filters.query(rng, 0)}]}}],
        ],
        [5, 2, 1, 2, 1],
    )[0]


def _window_function(rng: Random) -> Document:
    lower, upper = sorted(several(rng, 2, 2, lambda _: rng.randint(-3, 3)))
    bounds = [rng.choice([lower, lower, "unbounded"]), rng.choice([upper, upper, "unbounded"])]
    window = {"window": {rng.choice(["documents", "documents", "range"]): bounds}}
    number = rng.choice(["$n", "$g"])
    return one_of(
        rng,
        lambda: _accumulator(rng) | window,
        lambda: _accumulator(rng) | optional(rng, 0.7, **window),
        lambda: {rng.choice(["$sum", "$avg", "$min", "$max"]): number} | window,
        lambda: {rng.choice(["$rank", "$denseRank", "$documentNumber"]): {}},
        lambda: {"$shift": {"output": _field(rng), "by": rng.randint(-2, 2), **optional(rng, 0.5, default=data.scalar(rng))}},
        lambda: rng.choice([{"$locf": _field(rng)}, {"$linearFill": number}, {"$expMovingAvg": {"input": number, "N": 3}}]),
        lambda: {rng.choice(["$derivative", "$integral"]): {"input": "$_id" if chance(rng, 0.5) else number}} | window,
    )


def window(rng: Random) -> list[Document]:
    partition = optional(rng, 0.6, partitionBy=rng.choice(["$g", "$g", "$s", {"x": "$g"}]))
    outputs = {name: _window_function(rng) for name in rng.sample(["z", "b", "o.z"], rng.choice([1, 1, 1, 2]))}
    ranks: Document = {"z": {rng.choice(["$rank", "$denseRank"]): {}}}
    fill: Any = rng.choice([{"method": "locf"}, {"method": "linear"}, {"value": data.scalar(rng)}])
    densify = {"field": "_id", "range": {"step": rng.choice([1, 2, 1.5]), "bounds": rng.choice(["full", [0, 4], [3, 20]])}}
    return rng.choices(
        [
            [{"$setWindowFields": {**partition, "sortBy": {"_id": rng.choice([1, 1, 1, 1, -1])}, "output": outputs}}],
            [{"$setWindowFields": {**partition, "sortBy": {rng.choice(["n", "s", "g"]): rng.choice([1, -1])}, "output": ranks}}],
            [{"$fill": {**partition, "sortBy": {"_id": 1}, "output": {rng.choice(["n", "g"]): fill}}}],
            [{"$densify": densify}],
        ],
        [12, 2, 2, 1],
    )[0]


def stages(rng: Random, depth: int = 1) -> list[Document]:
    """A few stages that belong together."""
    sort = {"$sort": projections.sort_order(rng) | {"_id": rng.choice([1, -1])}}
    page = {rng.choice(["$limit", "$skip"]): rng.randint(1, 4)}
    if depth > 0 and chance(rng, 0.04):
        return [{"$facet": {name: stages(rng, 0) for name in ("d", "l")}}]
    return one_of(
        rng,
        lambda: [{"$match": filters.broad_query(rng)}],
        lambda: [{"$match": filters.query(rng, 1)}],
        lambda: [{"$project": projections.stage_projection(rng)}],
        lambda: [{"$addFields": projections.computed_fields(rng)}],
        lambda: rng.choice([[sort], [sort, page], [page]]),
        lambda: [_unwind(rng)],
        lambda: [_grouping(rng)],
        lambda: [sort, _grouping(rng)],
        lambda: one_of(rng, lambda: join(rng), lambda: window(rng)),
        lambda: [
            rng.choice(
                [
                    {"$unset": data.path(rng, positions=False)},
                    {"$replaceWith": {"a": _field(rng), "d": ["$o"], "n": "$g"}},
                    {"$redact": {"$cond": [{"$eq": ["$x", data.small(rng)]}, "$$PRUNE", "$$DESCEND"]}},
                ]
            )
        ],
    )
