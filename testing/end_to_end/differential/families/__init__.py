"""The families of cases. A family generates cases and observes their results on one server."""

from families import aggregations, capped, changes, conversions, natural_order, reads, time_series, transactions, writes

FAMILIES = [
    capped.CAPPED,
    *(reads.FILTERS, reads.PROJECTIONS, reads.SORTS, writes.UPDATES),
    *(aggregations.EXPRESSIONS, aggregations.PIPELINES, aggregations.JOINS, aggregations.WINDOWS),
    *(changes.EVENTS, changes.OPLOG, transactions.TRANSACTIONS),
    conversions.CONVERSIONS,
    natural_order.NATURAL_ORDER,
    time_series.TIME_SERIES,
]
