//! The result of a bench run, as text and as JSON.

use serde_json::json;

use super::load::Outcome;
use super::storage::Cost;
use super::timeline::Point;
use super::{BenchArgs, Workload};

const QUANTILES: [(&str, f64); 5] = [
    ("p50", 0.5),
    ("p90", 0.9),
    ("p95", 0.95),
    ("p99", 0.99),
    ("p99_9", 0.999),
];

/// Operations and documents per second.
fn rates(outcome: &Outcome) -> (f64, f64) {
    let seconds = outcome.elapsed.as_secs_f64().max(1e-9);
    (
        outcome.operations as f64 / seconds,
        outcome.documents as f64 / seconds,
    )
}

pub(super) fn as_json(args: &BenchArgs, outcome: &Outcome, cost: Option<&Cost>) -> String {
    let (operations_per_second, documents_per_second) = rates(outcome);
    let latency = &outcome.latency_us;
    let mut latency_us =
        json!({ "min": latency.min(), "mean": round(latency.mean()), "max": latency.max() });
    for (name, quantile) in QUANTILES {
        latency_us[name] = json!(latency.value_at_quantile(quantile));
    }
    let value = json!({
        "workload": args.workload.name(),
        "concurrency": args.concurrency,
        "threads": args.threads,
        "document_bytes": args.document_bytes,
        "seconds": round(outcome.elapsed.as_secs_f64()),
        "operations": outcome.operations,
        "operations_per_second": round(operations_per_second),
        "documents_per_second": round(documents_per_second),
        "retries": outcome.retries,
        "beside": beside_as_json(args, outcome),
        "rate": args.rate,
        "operations_with_warmup": outcome.whole.operations,
        "events_told": outcome.events_told,
        "latency_us": latency_us,
        "storage": cost.map(Cost::as_json),
        "series": outcome.points.iter().map(Point::as_json).collect::<Vec<_>>(),
    });
    format!(
        "{}\n",
        serde_json::to_string_pretty(&value).expect("JSON values always print")
    )
}

/// The single-update baseline that transactions are compared with.
fn beside_as_json(args: &BenchArgs, outcome: &Outcome) -> Option<serde_json::Value> {
    let updates = &outcome.beside.update_us;
    (args.workload == Workload::Transaction).then(|| {
        json!({
            "updates": updates.len(),
            "update_p50_us": updates.value_at_quantile(0.5),
            "update_p99_us": updates.value_at_quantile(0.99),
            "p50_ratio": round(p50_ratio(outcome)),
            "run_again": outcome.beside.run_again,
            "level": format!("{:?}", args.level).to_lowercase(),
        })
    })
}

/// Median transaction latency as a multiple of the median single-update latency.
fn p50_ratio(outcome: &Outcome) -> f64 {
    let update_us = outcome.beside.update_us.value_at_quantile(0.5).max(1);
    outcome.latency_us.value_at_quantile(0.5) as f64 / update_us as f64
}

/// The plot's subtitle.
pub(super) fn figures(outcome: &Outcome) -> String {
    let (operations_per_second, _) = rates(outcome);
    let latency = &outcome.latency_us;
    let at = |quantile| milliseconds(latency.value_at_quantile(quantile) as f64);
    format!(
        "{operations_per_second:.0} operations/s; latency p50 {} ms, p99 {} ms, p99.9 {} ms, max {} ms",
        at(0.5),
        at(0.99),
        at(0.999),
        milliseconds(latency.max() as f64)
    )
}

/// The plot's title.
pub(super) fn title(args: &BenchArgs) -> String {
    let paced = args.rate.map_or(String::new(), |rate| {
        format!(", target rate {rate} operations/s")
    });
    format!(
        "cstore bench: {}, {} connections, documents of {} bytes{paced}",
        args.workload.name(),
        args.concurrency,
        args.document_bytes
    )
}

pub(super) fn as_text(args: &BenchArgs, outcome: &Outcome, cost: Option<&Cost>) -> String {
    let (operations_per_second, documents_per_second) = rates(outcome);
    let latency = &outcome.latency_us;
    let mut text = format!(
        "{}: {} operations by {} connections in {:.2} s\n  {operations_per_second:.0} operations/s",
        args.workload.name(),
        outcome.operations,
        args.concurrency,
        outcome.elapsed.as_secs_f64(),
    );
    if outcome.documents != outcome.operations {
        text.push_str(&format!(", {documents_per_second:.0} documents/s"));
    }
    text.push_str(&format!(
        "\n  latency  mean {}",
        milliseconds(latency.mean())
    ));
    for (name, quantile) in QUANTILES {
        let name = name.replace('_', ".");
        text.push_str(&format!(
            "  {name} {}",
            milliseconds(latency.value_at_quantile(quantile) as f64)
        ));
    }
    text.push_str(&format!(
        "  max {} ms\n",
        milliseconds(latency.max() as f64)
    ));
    if args.workload == Workload::Transaction {
        let updates = &outcome.beside.update_us;
        text.push_str(&format!(
            "  single updates: p50 {}  p99 {} ms; a transaction takes {:.2} times as long\n  \
             {:.2}% of transactions were retried after a conflict\n",
            milliseconds(updates.value_at_quantile(0.5) as f64),
            milliseconds(updates.value_at_quantile(0.99) as f64),
            p50_ratio(outcome),
            100.0 * outcome.beside.run_again as f64 / outcome.operations.max(1) as f64,
        ));
    }
    if args.watchers > 0 {
        text.push_str(&format!(
            "  {} change streams received {} events, including warm-up\n",
            args.watchers, outcome.events_told
        ));
    }
    if let Some(cost) = cost {
        text.push_str(&cost.as_text());
    }
    if outcome.retries > 0 {
        text.push_str(&format!(
            "  {} retries after connection errors or failovers\n",
            outcome.retries
        ));
    }
    text
}

fn milliseconds(us: f64) -> String {
    format!("{:.3}", us / 1000.0)
}

fn round(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}
