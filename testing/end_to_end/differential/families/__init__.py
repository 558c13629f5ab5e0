"""The families of cases. A family generates cases and observes their results on one server."""

from families import (
    aggregations,
    capped,
    changes,
    computed_ids,
    conversions,
    geo,
    natural_order,
    near,
    reads,
    time_series,
    transactions,
    writes,
)

FAMILIES = [
    capped.CAPPED,
    *(reads.FILTERS, reads.PROJECTIONS, reads.SORTS, writes.UPDATES, geo.GEO),
    *(aggregations.EXPRESSIONS, aggregations.PIPELINES, aggregations.JOINS, aggregations.WINDOWS),
    near.NEAR,
    *(changes.EVENTS, changes.OPLOG, transactions.TRANSACTIONS),
    conversions.CONVERSIONS,
    natural_order.NATURAL_ORDER,
    time_series.TIME_SERIES,
    computed_ids.COMPUTED_IDS,
]
