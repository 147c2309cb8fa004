//! The results, as tables in Markdown.

use std::fmt;

use super::{program::Measurement, rows::Row};

const ROW_HEADINGS: &str = "| Feature | Callers | Items | Bytes |";
const ROW_ALIGNMENTS: &str = "|---|--:|--:|--:|";

/// The results of one interface.
pub(super) struct Column {
    pub(super) interface: &'static str,
    pub(super) cells: Vec<Cell>,
}

/// The results of one row through one interface.
pub(super) struct Cell {
    pub(super) row: Row,
    /// The measurements of Wardlock and of etcd in each round.
    pub(super) rounds: Vec<[Measurement; 2]>,
    pub(super) has_failed: bool,
}

impl Cell {
    fn figures(&self) -> Option<Figures> {
        (!self.has_failed).then(|| Figures::of(&self.rounds))
    }
}

/// The medians of some rounds, for Wardlock and for etcd.
pub(super) struct Figures {
    rates: [f64; 2],
    /// The client's CPU time for one operation.
    cpu_micros: [f64; 2],
}

impl Figures {
    pub(super) fn of(rounds: &[[Measurement; 2]]) -> Figures {
        let medians = |figure: fn(&Measurement) -> f64| {
            [0, 1].map(|system| median(rounds.iter().map(|round| figure(&round[system])).collect()))
        };
        Figures {
            rates: medians(|it| it.operations / it.seconds),
            cpu_micros: medians(|it| it.cpu_seconds * 1e6 / it.operations),
        }
    }

    fn ratio(&self) -> f64 {
        self.rates[0] / self.rates[1]
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ([ours, theirs], [our_cpu, their_cpu]) = (self.rates.map(rate), self.cpu_micros);
        write!(
            f,
            "{ours:>7}/s, etcd {theirs:>7}/s, ratio {:5.2}, CPU {our_cpu:.0} µs, etcd {their_cpu:.0} µs",
            self.ratio()
        )
    }
}

fn median(mut figures: Vec<f64>) -> f64 {
    figures.sort_by(f64::total_cmp);
    figures[(figures.len() - 1) / 2].midpoint(figures[figures.len() / 2])
}

/// Returns the table with a ratio for each row and interface.
pub(super) fn ratios(rows: &[Row], columns: &[Column]) -> String {
    let line = |start: &str, text: &dyn Fn(&Column) -> String| {
        columns.iter().fold(start.to_owned(), |line, column| format!("{line} {} |", text(column))) + "\n"
    };
    let mut table = line(ROW_HEADINGS, &|column| column.interface.to_owned());
    table += &format!("{ROW_ALIGNMENTS}{}\n", "--:|".repeat(columns.len()));
    for row in rows {
        table += &line(&label(*row), &|column| match column.cells.iter().find(|cell| cell.row == *row) {
            Some(cell) => cell.figures().map_or("**failed**".to_owned(), |figures| ratio(figures.ratio())),
            None => String::new(),
        });
    }
    let measured =
        |column: &Column| -> Vec<_> { column.cells.iter().filter_map(Cell::figures).map(|it| it.ratio()).collect() };
    table += &line("| geometric mean | | | |", &|column| match measured(column) {
        ratios if ratios.is_empty() => String::new(),
        ratios => ratio((ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp()),
    });
    table
        + &line("| rows below 1 | | | |", &|column| {
            let ratios = measured(column);
            format!("{} of {}", ratios.iter().filter(|ratio| **ratio < 1.0).count(), ratios.len())
        })
}

/// Returns the section with the rates of one interface.
pub(super) fn rates(column: &Column) -> String {
    let mut section = format!("### {}\n\n", column.interface);
    if let Some([ours, theirs]) = column.cells.iter().find_map(|cell| cell.rounds.first()) {
        section += &format!("Wardlock through `{}`, and etcd through `{}`.\n\n", ours.library, theirs.library);
    }
    section += &format!("{ROW_HEADINGS} Wardlock | etcd | Ratio | CPU, Wardlock | CPU, etcd |\n");
    section += &format!("{ROW_ALIGNMENTS}--:|--:|--:|--:|--:|\n");
    for cell in &column.cells {
        let figures = cell.figures().map_or("| | **failed** | |".to_owned(), |it| {
            let ([ours, theirs], [our_cpu, their_cpu]) = (it.rates.map(rate), it.cpu_micros);
            format!("{ours} | {theirs} | {} | {our_cpu:.0} µs | {their_cpu:.0} µs", ratio(it.ratio()))
        });
        section += &format!("{} {figures} |\n", label(cell.row));
    }
    section
}

/// Leaves out the inputs that mean nothing for a feature.
fn label(row: Row) -> String {
    let above = |least, number: u32| if number > least { number.to_string() } else { String::new() };
    format!("| {} | {} | {} | {} |", row.title, row.callers, above(1, row.count), above(0, row.bytes))
}

fn rate(rate: f64) -> String {
    format!("{rate:.decimals$}", decimals = usize::from(rate < 100.0))
}

fn ratio(ratio: f64) -> String {
    if ratio < 1.0 { format!("**{ratio:.2}**") } else { format!("{ratio:.2}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(callers: u32, rates: &[[f64; 2]]) -> Cell {
        let measurement = |operations| Measurement { library: "l".into(), operations, seconds: 1.0, cpu_seconds: 0.1 };
        let row = Row { feature: "get", title: "get", callers, count: 1, bytes: 100 };
        Cell { row, rounds: rates.iter().map(|round| round.map(measurement)).collect(), has_failed: rates.is_empty() }
    }

    #[test]
    fn the_summary_counts_the_medians_of_the_rows_that_were_measured() {
        let cells =
            vec![cell(1, &[[800.0, 100.0], [9000.0, 90.0], [700.0, 500.0]]), cell(2, &[[50.0, 100.0]]), cell(3, &[])];
        let rows: Vec<_> = cells.iter().map(|cell| cell.row).collect();
        let columns = [Column { interface: "go", cells }, Column { interface: "cli", cells: vec![cell(2, &[])] }];
        let expected = "\
| Feature | Callers | Items | Bytes | go | cli |
|---|--:|--:|--:|--:|--:|
| get | 1 |  | 100 | 8.00 |  |
| get | 2 |  | 100 | **0.50** | **failed** |
| get | 3 |  | 100 | **failed** |  |
| geometric mean | | | | 2.00 |  |
| rows below 1 | | | | 1 of 2 | 0 of 0 |
";
        assert_eq!(ratios(&rows, &columns), expected);
    }
}
