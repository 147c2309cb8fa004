//! Describes a sweep as text: a row for each combination.

use crate::{
    capacity::sweep_file::{Cell, GatewayCell},
    drivers::Protocol,
    report::stats::or_dash,
};

/// The headings.
pub(super) fn head() -> String {
    format!(
        "{:>5} {:>6} {:>7} {:>7} {:>10} {:>8} {:>8} {:>10} {:>9}  {}\n",
        "NODES", "SHARDS", "CLIENTS", "READS %", "OPS/S", "P50 MS", "P99 MS", "WRITE P99", "SRV µs/OP", "NOTE"
    )
}

/// The row of a combination.
pub(super) fn row(cell: &Cell) -> String {
    let (report, latency) = (&cell.report, &cell.report.latency_ms);
    let mut notes = Vec::new();
    if report.errors > 0 {
        notes.push(format!("{} errors", report.errors));
    }
    if let Some(limited) = &report.generator.limited {
        notes.push(format!("generator's limit: {limited}"));
    }
    format!(
        "{:>5} {:>6} {:>7} {:>7} {:>10.0} {:>8} {:>8} {:>10} {:>9}  {}\n",
        cell.nodes,
        cell.shards,
        cell.clients,
        cell.reads,
        report.throughput_ops_per_s,
        or_dash(latency.all.p50, 2),
        or_dash(latency.all.p99, 2),
        or_dash(latency.write.p99, 2),
        or_dash(report.server_cpu_us_per_op, 2),
        notes.join("; "),
    )
}

/// The table of the loads through the gateway; empty if there are none.
pub(super) fn gateways(cells: &[GatewayCell]) -> String {
    let head = format!(
        "\n{:<8} {:>7} {:>7} {:>10} {:>13} {:>11}\n",
        "GATEWAY", "CLIENTS", "READS %", "OPS/S", "GATEWAY µs/OP", "NODES µs/OP"
    );
    let row = |&GatewayCell { protocol, clients, reads, throughput_ops_per_s: rate, gateway_us, nodes_us, .. }: &_| {
        let protocol = if protocol == Protocol::Socket { "socket" } else { "http" };
        format!("{protocol:<8} {clients:>7} {reads:>7} {rate:>10.0} {gateway_us:>13.2} {nodes_us:>11.2}\n")
    };
    if cells.is_empty() { String::new() } else { std::iter::once(head).chain(cells.iter().map(row)).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::fixture::sample;

    #[test]
    fn a_row_has_notes_about_errors_and_the_generator() {
        let mut report = sample(123_456.0, 5.0);
        (report.errors, report.generator.limited) = (3, Some("its core is full".to_owned()));
        let row = row(&Cell { nodes: 3, shards: 16, clients: 1_000, reads: 80.0, report, reference_us: None });
        assert!(row.contains("123456") && row.contains("3 errors; generator's limit: its core is full"), "{row}");
        assert_eq!(head().find("NOTE").map(|at| head()[..at].chars().count()), row.find("3 errors"));
    }
}
