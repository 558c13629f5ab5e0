//! Application-style queries on the [shop](super::shop). Parameters change with every execution,
//! in the same sequence for both systems, and every sort that precedes a limit is total.

use bson::raw::{RawArrayBuf, RawDocumentBuf};
use bson::{DateTime, rawdoc};
use splitmix::Random;

use super::answers::Order::{self, Any, Sorted};
use super::shop::{self, CITIES, PRODUCTS, STATUSES, Shop, TAGS};

pub(super) struct Query {
    pub name: &'static str,
    pub order: Order,
    /// A `find`, `aggregate` or `distinct` command.
    pub command: fn(&mut Parameters) -> RawDocumentBuf,
}

/// The source of a query's parameters.
pub(super) struct Parameters {
    pub shop: Shop,
    pub random: Random,
}

impl Parameters {
    pub fn new(shop: Shop, query: &Query) -> Parameters {
        let random = Random::new(0).split(query.name);
        Parameters { shop, random }
    }

    fn customer(&mut self) -> i32 {
        self.random.below(self.shop.customers) as i32
    }

    fn sku(&mut self) -> i32 {
        self.random.below(PRODUCTS) as i32
    }

    fn status(&mut self) -> &'static str {
        STATUSES[self.random.index(STATUSES.len())]
    }

    /// A word that about 0.4% of all sentences contain.
    fn word(&mut self) -> String {
        shop::word(self.random.within(300..350))
    }

    /// The bounds of `created` for so many consecutive orders.
    fn bounds(&mut self, orders: u64) -> (DateTime, DateTime) {
        let orders = orders.min(self.shop.orders / 2);
        let first = self.random.below(self.shop.orders - orders);
        (shop::time_of(first), shop::time_of(first + orders))
    }

    fn period(&mut self, orders: u64) -> RawDocumentBuf {
        let (from, until) = self.bounds(orders);
        rawdoc! { "$gte": from, "$lt": until }
    }

    /// A condition on `created` that matches this percentage of the orders.
    fn percent(&mut self, percent: u64) -> RawDocumentBuf {
        self.period(self.shop.orders * percent / 100)
    }
}

pub(super) const fn query(
    name: &'static str,
    order: Order,
    command: fn(&mut Parameters) -> RawDocumentBuf,
) -> Query {
    Query {
        name,
        order,
        command,
    }
}

/// A comparison as Prisma writes it.
fn prisma(comparison: RawDocumentBuf, field: &str) -> RawDocumentBuf {
    rawdoc! { "$and": [comparison, { "$ne": [field, "$$REMOVE"] }] }
}

#[rustfmt::skip]
pub(super) static QUERIES: &[Query] = &[
    // Lookups and pages.
    query("latest orders of a customer", Sorted, |it| rawdoc! {
        "find": "orders", "filter": { "customer": it.customer() }, "sort": { "created": -1 }, "limit": 10,
    }),
    query("$in of 100 ids", Any, |it| {
        let ids: RawArrayBuf = (0..100).map(|_| shop::id(it.random.below(it.shop.orders))).collect();
        rawdoc! { "find": "orders", "filter": { "_id": { "$in": ids } } }
    }),
    query("$in of 20 customers, newest 50", Sorted, |it| {
        let customers: RawArrayBuf = (0..20).map(|_| it.customer()).collect();
        rawdoc! { "find": "orders", "filter": { "customer": { "$in": customers } }, "sort": { "created": -1 }, "limit": 50 }
    }),
    query("keyset page by status", Sorted, |it| rawdoc! {
        "find": "orders", "filter": { "status": it.status(), "created": { "$lt": it.bounds(1_000).1 } },
        "sort": { "created": -1 }, "limit": 50,
    }),
    query("skip 100,000 along an index", Sorted, |it| rawdoc! {
        "find": "orders", "sort": { "created": 1 }, "skip": (it.shop.orders / 2).min(100_000) as i64, "limit": 20,
    }),
    query("page with an unindexed filter", Sorted, |it| rawdoc! {
        "find": "orders", "filter": { "address.city": format!("city{}", it.random.below(CITIES)) },
        "sort": { "created": -1 }, "limit": 20,
    }),
    query("orders of a product (multikey index)", Any, |it| rawdoc! {
        "find": "orders", "filter": { "items.sku": it.sku() }, "projection": { "number": 1, "total": 1 },
    }),
    query("$or over two indexes", Any, |it| rawdoc! {
        "find": "orders", "filter": { "$or": [{ "customer": it.customer() }, { "created": it.period(50) }] },
    }),
    query("autocomplete by prefix", Sorted, |it| rawdoc! {
        "find": "customers", "filter": { "email": { "$regex": format!("^{}", shop::word(it.random.below(TAGS))) } },
        "sort": { "email": 1 }, "limit": 10,
    }),
    query("export 10,000 orders", Sorted, |it| rawdoc! {
        "find": "orders", "filter": { "created": it.period(10_000) }, "sort": { "created": 1 },
    }),
    // As libraries send them.
    query("Agenda's poll beside finished jobs", Sorted, |it| rawdoc! {
        "find": "jobs",
        "filter": {
            "name": format!("job{}", it.random.below(3)), "disabled": { "$ne": true },
            "$or": [
                { "lockedAt": null, "nextRunAt": { "$lte": shop::time_of(it.shop.jobs) } },
                { "lockedAt": { "$lte": shop::time_of(0) } },
            ],
        },
        "sort": { "nextRunAt": 1, "priority": -1 }, "limit": 1,
    }),
    query("Prisma's $expr range", Any, |it| {
        let (from, until) = it.bounds(100);
        let from = prisma(rawdoc! { "$gte": ["$created", { "$literal": from }] }, "$created");
        let until = prisma(rawdoc! { "$lt": ["$created", { "$literal": until }] }, "$created");
        rawdoc! { "aggregate": "orders", "pipeline": [
            { "$match": { "$expr": { "$and": [from, until] } } },
            { "$project": { "_id": 1, "number": 1, "status": 1, "total": 1 } },
        ] }
    }),
    query("Prisma's $or of $eq", Any, |it| {
        let any: RawArrayBuf = (0..5).map(|_| rawdoc! { "$eq": ["$customer", { "$literal": it.customer() }] }).collect();
        rawdoc! { "aggregate": "orders", "pipeline": [
            { "$match": { "$expr": prisma(rawdoc! { "$or": any }, "$customer") } },
            { "$project": { "_id": 1, "number": 1, "status": 1, "total": 1 } },
        ] }
    }),
    // Index scans.
    query("countDocuments on an index", Sorted, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "status": "paid" } }, { "$group": { "_id": 1, "n": { "$sum": 1 } } },
    ] }),
    query("distinct on an index", Any, |_| rawdoc! { "distinct": "orders", "key": "status" }),
    query("index scan with sequential fetch, 5%", Any, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.percent(5) } },
        { "$group": { "_id": "$status", "revenue": { "$sum": "$total" } } },
    ] }),
    query("index scan with random fetch, 2%", Any, |it| {
        let customers = it.shop.customers / 50;
        let first = it.random.below(it.shop.customers - customers) as i32;
        rawdoc! { "find": "orders", "filter": {
            "customer": { "$gte": first, "$lt": first + customers as i32 }, "total": { "$gt": 1_500 },
        } }
    }),
    query("$sort and $first per status", Any, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$sort": { "status": 1, "created": -1 } },
        { "$group": { "_id": "$status", "latest": { "$first": "$created" } } },
    ] }),
    query("$sort and $first per customer", Any, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$sort": { "customer": 1, "created": -1 } },
        { "$group": { "_id": "$customer", "total": { "$first": "$total" } } },
    ] }),
    query("text search, all matches", Any, |it| rawdoc! {
        "find": "reviews", "filter": { "$text": { "$search": it.word() } },
    }),
    query("text search, best 10", Sorted, |it| rawdoc! {
        "find": "reviews", "filter": { "$text": { "$search": format!("{} {}", shop::word(it.random.within(5..10)), it.word()) } },
        "projection": { "score": { "$meta": "textScore" } }, "sort": { "score": { "$meta": "textScore" }, "_id": 1 }, "limit": 10,
    }),
    query("$sample of 100", Order::Random, |_| rawdoc! { "aggregate": "orders", "pipeline": [{ "$sample": { "size": 100 } }] }),
    // Collection scans.
    query("$elemMatch scan", Any, |it| rawdoc! {
        "find": "orders", "filter": { "items": { "$elemMatch": { "qty": it.random.between(1, 5) as i32, "price": { "$gt": 199 } } } },
        "projection": { "number": 1 },
    }),
    query("case-insensitive regex scan", Any, |it| rawdoc! {
        "find": "orders", "filter": { "note": { "$regex": it.word().to_uppercase(), "$options": "i" } }, "projection": { "note": 1 },
    }),
    query("$all and $nin scan", Any, |it| {
        let tag = it.random.below(TAGS - 1);
        rawdoc! { "find": "orders", "filter": {
            "tags": { "$all": [shop::word(tag), shop::word(tag + 1)] }, "address.city": { "$nin": ["city0", "city1"] },
        } }
    }),
    query("top 10 by an unindexed field", Sorted, |_| rawdoc! { "find": "orders", "sort": { "total": -1, "_id": 1 }, "limit": 10 }),
    query("$group by city", Any, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$group": { "_id": "$address.city", "orders": { "$sum": 1 }, "mean": { "$avg": "$total" }, "largest": { "$max": "$total" } } },
    ] }),
    query("$group by customer, top 10", Sorted, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$group": { "_id": "$customer", "spent": { "$sum": "$total" } } }, { "$sort": { "spent": -1, "_id": 1 } }, { "$limit": 10 },
    ] }),
    // Reports.
    query("$unwind and $group", Any, |_| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$unwind": "$items" },
        { "$group": { "_id": "$items.sku", "revenue": { "$sum": { "$multiply": ["$items.qty", "$items.price"] } } } },
    ] }),
    query("revenue per day, 10%", Sorted, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.percent(10), "total": { "$gt": 10 } } },
        { "$group": { "_id": { "$dateToString": { "format": "%Y-%m-%d", "date": "$created" } }, "revenue": { "$sum": "$total" } } },
        { "$sort": { "_id": 1 } },
    ] }),
    query("$facet with $bucket, 2%", Sorted, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.percent(2) } },
        { "$facet": {
            "count": [{ "$count": "n" }],
            "totals": [{ "$bucket": { "groupBy": "$total", "boundaries": [0, 100, 500, 1_000], "default": "more" } }],
            "tags": [{ "$unwind": "$tags" }, { "$group": { "_id": "$tags", "n": { "$sum": 1 } } }, { "$sort": { "n": -1, "_id": 1 } }, { "$limit": 5 }],
        } },
    ] }),
    query("$filter and $map on 2,000 orders", Any, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.period(2_000) } },
        { "$project": {
            "label": { "$concat": [{ "$toUpper": "$status" }, " ", "$address.zip"] },
            "bulk": { "$sum": { "$map": {
                "input": { "$filter": { "input": "$items", "cond": { "$gte": ["$$this.qty", 3] } } },
                "in": { "$multiply": ["$$this.qty", "$$this.price"] },
            } } },
        } },
    ] }),
    query("running total of 2,000 orders", Any, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.period(2_000) } },
        { "$setWindowFields": { "partitionBy": "$status", "sortBy": { "created": 1 }, "output": {
            "running": { "$sum": "$total", "window": { "documents": ["unbounded", "current"] } },
        } } },
        { "$project": { "running": 1 } },
    ] }),
    // Joins.
    query("$lookup by _id for 100 orders", Any, |it| rawdoc! { "aggregate": "orders", "pipeline": [
        { "$match": { "created": it.period(100) } },
        { "$lookup": { "from": "customers", "localField": "customer", "foreignField": "_id", "as": "buyer" } },
        { "$unwind": "$buyer" },
    ] }),
    query("$lookup on an unindexed field", Any, |it| rawdoc! { "aggregate": "reviews", "pipeline": [
        { "$match": { "_id": { "$gte": shop::id(it.random.below(it.shop.reviews / 2)) } } }, { "$sort": { "_id": 1 } }, { "$limit": 1_000 },
        { "$lookup": { "from": "products", "localField": "sku", "foreignField": "sku", "as": "product" } },
    ] }),
    query("$lookup with a pipeline", Any, |it| {
        let first = it.random.below(it.shop.customers - 50) as i32;
        rawdoc! { "aggregate": "customers", "pipeline": [
            { "$match": { "_id": { "$gte": first, "$lt": first + 50 } } },
            { "$lookup": { "from": "orders", "let": { "id": "$_id" }, "as": "latest", "pipeline": [
                { "$match": { "$expr": { "$eq": ["$customer", "$$id"] } } },
                { "$sort": { "created": -1 } }, { "$limit": 3 }, { "$project": { "total": 1 } },
            ] } },
        ] }
    }),
    query("$graphLookup of referrals", Sorted, |it| rawdoc! { "aggregate": "customers", "pipeline": [
        { "$match": { "_id": it.random.below(10) as i32 } },
        { "$graphLookup": {
            "from": "customers", "startWith": "$_id", "connectFromField": "_id", "connectToField": "referrer", "maxDepth": 1, "as": "referred",
        } },
        { "$project": { "referred": { "$size": "$referred" }, "tiers": { "$sum": "$referred.tier" } } },
    ] }),
];
