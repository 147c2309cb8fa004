//! Judges how the clients keep their deadlines through each fault, and whether Prometheus sees what they see.

use std::time::Duration;

use anyhow::Result;

use super::{
    monitoring::Prometheus,
    report::{Row, table},
};

/// The time by which an order may outlast its deadline.
const MAX_DELAY: Duration = Duration::from_millis(100);
/// The time after the cluster's return within which all work must resume.
const MAX_RESUMPTION: Duration = Duration::from_secs(2);
/// Counts this close agree however small they are, because a call that ends at its very deadline can count on one side only.
const SMALL_DIFFERENCE: usize = 3;

const HEADINGS: [&str; 7] =
    ["with deadlines", "failed acquires", "in Prometheus", "false busy", "latest return", "resumed after", "result"];

/// Returns the table of the faults, and the number of its rows that fail.
pub(super) async fn report(rows: &[Row], prometheus: &Prometheus) -> Result<(String, usize)> {
    let (mut lines, mut explanations, mut failed) = (Vec::new(), String::new(), 0);
    for Row { step, time, tally, returned, .. } in rows.iter().filter(|row| !row.step.is_planned()) {
        let counted = prometheus.failed_acquires(time).await?;
        let (seen, shown) = (tally.failed_acquires.values().sum(), counted.values().sum());
        if !agree(seen, shown) {
            explanations += &format!("{step}\n    clients: {:?}\n    servers: {counted:?}\n\n", tally.failed_acquires);
        }
        let (delay, latest) = &tally.latest_order;
        let (resumption, last) = tally
            .last_trouble
            .as_ref()
            .map_or((Duration::ZERO, "all"), |(at, client)| (at.saturating_duration_since(*returned), client.as_str()));
        let has_passed =
            agree(seen, shown) && tally.false_busy == 0 && *delay <= MAX_DELAY && resumption <= MAX_RESUMPTION;
        failed += usize::from(!has_passed);
        lines.push([
            step.to_string(),
            seen.to_string(),
            shown.to_string(),
            tally.false_busy.to_string(),
            format!("+{} ms {latest}", delay.as_millis()),
            format!("{:.2} s {last}", resumption.as_secs_f64()),
            if has_passed { "passed" } else { "FAILED" }.to_owned(),
        ]);
    }
    Ok((explanations + &table(HEADINGS, lines), failed))
}

fn agree(seen: usize, shown: usize) -> bool {
    seen.abs_diff(shown) <= SMALL_DIFFERENCE.max(seen / 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_agree_within_a_tenth() {
        assert!(agree(100, 110) && agree(100, 90) && agree(2, 0));
        assert!(!agree(100, 111) && !agree(100, 89) && !agree(24, 0));
    }
}
