"""The families of cases. A family generates cases and observes their results on one server."""

from families import aggregations, capped, changes, geo, near, reads, transactions, writes

FAMILIES = [
    capped.CAPPED,
    *(reads.FILTERS, reads.PROJECTIONS, reads.SORTS, writes.UPDATES, geo.GEO),
    *(aggregations.EXPRESSIONS, aggregations.PIPELINES, aggregations.JOINS, aggregations.WINDOWS),
    near.NEAR,
    *(changes.EVENTS, changes.OPLOG, transactions.TRANSACTIONS),
]
