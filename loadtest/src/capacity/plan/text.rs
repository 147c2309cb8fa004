//! Describes a plan as text: first the answer, then the reasons.

use std::fmt::Write;

use super::{
    check::Checked,
    choose::{self, BUSY, Candidate, Demand},
    gateways::Gateways,
    sweep::Fitted,
};
use crate::drivers::Protocol;

pub(super) fn plan(fitted: &Fitted, demand: &Demand, candidates: &[Candidate], gateways: Option<&Gateways>) -> String {
    let mut text = String::new();
    let Some(last) = candidates.last() else { return text };
    if demand.p99_ms <= demand.floor_ms() {
        return format!(
            "No cluster can meet a p99 of {}: the round trips to the leader and to a follower, with the fsync of a write, \
             take {}.\nAllow a longer p99, move the nodes closer together, or use faster disks.\n",
            time(demand.p99_ms),
            time(demand.floor_ms())
        );
    }
    answer(fitted, demand, last, &mut text);
    state(demand, last, &mut text);
    if let Some(gateways) = gateways.filter(|_| last.suffices) {
        gateway_answer(demand, gateways, &mut text);
    }
    table(demand, candidates, &mut text);
    if !last.suffices {
        obstacle(fitted, demand, last, &mut text);
    }
    grounds(fitted, &mut text);
    let mut beyond = choose::extrapolations(&fitted.ranges, demand, last);
    if let Some(reads) = gateways.map(|it| it.measured.reads).filter(|reads| (reads - demand.reads).abs() > 1.0) {
        beyond.push(format!("the gateway was measured at {reads} % reads"));
    }
    if beyond.is_empty() {
        text.push_str("\nAll values lie within the measured range.\n");
    } else {
        text.push_str("\nThis extrapolates; measure before relying on it:\n");
        beyond.iter().for_each(|words| _ = writeln!(text, "  {words}"));
    }
    assumptions(fitted, demand, &mut text);
    text
}

fn answer(fitted: &Fitted, demand: &Demand, chosen: &Candidate, text: &mut String) {
    let asked = format!(
        "{} operations/s with {} % reads and a p99 within {}",
        rate(demand.load),
        demand.reads,
        time(demand.p99_ms)
    );
    let cores = demand.cores_per_node;
    let (true, Some(whole), Some(degraded)) = (chosen.suffices, chosen.whole, chosen.degraded) else {
        let _ = writeln!(
            text,
            "No cluster of up to {} nodes with {cores} cores each suffices for {asked}.\n",
            demand.nodes_max
        );
        return;
    };
    let sure = match demand.with_error(degraded.p99_ms, fitted.p99_error.worst) <= demand.p99_ms {
        true => format!("even if the model is off by its worst {:.0} %,", 100.0 * fitted.p99_error.worst),
        false => format!(
            "unless the model is off by more than {:.0} % (it is by {}),",
            100.0 * (demand.p99_ms - degraded.p99_ms) / (degraded.p99_ms - demand.floor_ms()),
            error(fitted.p99_error)
        ),
    };
    let measured = fitted.ranges.throughput.1;
    let beyond = match chosen.most > measured {
        true => format!(";\n                 more than {} was not measured", rate(measured)),
        false => String::new(),
    };
    let _ = writeln!(
        text,
        "Buy {} nodes with {cores} cores each and use {} shards: {sure} they carry {asked}, even with one node lost.\n\n  \
         expected       p99 {}, mean {}; {:.1} µs of CPU per operation over all nodes\n  \
         one node lost  p99 {}, mean {}; operations alone take {:.0} % of the busiest node (at most {:.0} %)\n  \
         headroom       with one node lost it carries up to {} operations/s within the objective{beyond}\n",
        chosen.nodes,
        chosen.shards,
        time(whole.p99_ms),
        time(whole.mean_ms),
        whole.server_us,
        time(degraded.p99_ms),
        time(degraded.mean_ms),
        100.0 * degraded.busy,
        100.0 * BUSY,
        rate(chosen.most),
    );
}

fn state(demand: &Demand, cluster: &Candidate, text: &mut String) {
    if demand.size.values == 0 && demand.size.held_locks == 0 {
        text.push_str("This is for a small state: --values and --held-locks allow for a large one.\n\n");
        return;
    }
    let cost = demand.state_cost(cluster.nodes, cluster.shards);
    let _ = writeln!(
        text,
        "The state, on the fullest of {} nodes, by fixed costs that the sweep does not measure:\n\n  \
         memory         about {:.0} MB\n  \
         snapshots      {:.0} MB in all; writing them takes {:.1} MB/s and {:.2} cores\n  \
         shards         the values fill {:.0} % of each shard's limit (at most {:.0} %)\n",
        cluster.nodes,
        cost.memory_bytes / 1e6,
        cost.snapshot_bytes / 1e6,
        cost.snapshot_bytes * cost.snapshot_rate / 1e6,
        cost.cores,
        100.0 * demand.size.full_shards() / f64::from(cluster.shards),
        100.0 * BUSY,
    );
}

fn gateway_answer(demand: &Demand, gateways: &Gateways, text: &mut String) {
    let Gateways { count, measured, cpu_us, cores, capacity, connections, nodes_extra_us } = *gateways;
    let clients = if measured.protocol == Protocol::Socket { "share sockets" } else { "have a connection each" };
    let _ = writeln!(
        text,
        "Add {count} gateways (`wardlock router`) with {} cores each for clients that {clients}. One may be lost.\n\n  \
         each gateway   carries {} operations/s and {} connections when it is {:.0} % busy: an operation takes it\n                 \
         {cpu_us:.1} µs without TLS, and it can use {cores:.1} cores, as far as the sweep shows\n  \
         included       a request costs the nodes {nodes_extra_us:.1} µs more than one of the shared Rust client, and the\n                 \
         gateway adds {} to the p99\n",
        demand.cores_per_node,
        rate(capacity),
        rate(connections),
        100.0 * BUSY,
        time(gateways.delay_ms().1),
    );
}

fn table(demand: &Demand, candidates: &[Candidate], text: &mut String) {
    let _ = writeln!(
        text,
        "{:>7}{:>8}{:>12}{:>16}{:>26}",
        "nodes", "shards", "p99", "p99, one lost", "most within objective/s"
    );
    for candidate in candidates {
        let p99 =
            |state: Option<choose::State>| state.map_or_else(|| "saturated".to_owned(), |state| time(state.p99_ms));
        let _ = writeln!(
            text,
            "{:>7}{:>8}{:>12}{:>16}{:>26}{}",
            candidate.nodes,
            candidate.shards,
            p99(candidate.whole),
            p99(candidate.degraded),
            if candidate.most >= 1.0 { rate(candidate.most) } else { "none".to_owned() },
            match (candidate.suffices, candidate.fits_memory) {
                (true, _) => "  ← suffices",
                (false, true) => "",
                (false, false) => "  too little memory",
            },
        );
    }
    let _ = writeln!(
        text,
        "\n  For each number of nodes the best number of shards. \"One lost\" and \"most\" are with one node down, for {} % reads.",
        demand.reads
    );
}

/// Explains why no cluster suffices, and whether more nodes would help.
fn obstacle(fitted: &Fitted, demand: &Demand, last: &Candidate, text: &mut String) {
    let unloaded = fitted.model.p99_ms(0.0) + demand.floor_ms();
    let floor = demand.with_error(unloaded, fitted.p99_error.median);
    let _ = match floor > demand.p99_ms {
        true => writeln!(
            text,
            "  More nodes do not help: even without load the p99 is about {}, with the model's error {}.",
            time(unloaded),
            time(floor)
        ),
        false if !last.fits_memory => writeln!(
            text,
            "  Each of {} nodes needs {:.0} MB with its reserve: raise --memory-per-node or --nodes-max.",
            last.nodes,
            demand.state_cost(last.nodes, last.shards).memory_bytes / BUSY / 1e6
        ),
        false => writeln!(
            text,
            "  {} nodes would carry {} operations/s: raise --nodes-max, or allow a longer p99.",
            last.nodes,
            rate(last.most)
        ),
    };
}

fn grounds(fitted: &Fitted, text: &mut String) {
    let [request, write, round, entry, busy] = fitted.model.server;
    let (mean, p99) = (fitted.model.mean, fitted.model.p99);
    let _ = writeln!(
        text,
        "\nThe model, fitted to {} cells measured on {} ({} cores)\n  \
         CPU         a request {request:.2} µs, beside writes {busy:.2} µs more; a write {write:.2} µs more on each replica;\n              \
         in each cycle {round:.0} µs for a node, and {entry:.0} µs for each replica that writes\n  \
         mean        {:.2} ms + {:.2} × cycle; a cycle is one round of every shard that has work and all\n              \
         operations in flight, so it stretches as 1 / (1 − load / saturation)\n  \
         p99         {:.2} ms + {:.2} × cycle\n  \
         error       on cells it had not seen: throughput {}, p99 {}",
        fitted.cells,
        fitted.cpu,
        fitted.cores,
        mean[0],
        mean[1],
        p99[0],
        p99[1],
        error(fitted.throughput_error),
        error(fitted.p99_error),
    );
    if fitted.throughput_error.median > 0.3 || fitted.p99_error.median > 0.3 {
        text.push_str("              this is a poor fit: take the answer as a first guess, and measure it\n");
    }
    let _ = match fitted.drift {
        Some(drift) => writeln!(
            text,
            "  drift       the machine's speed varied by a factor of {drift:.2}; the plan is for its median"
        ),
        None => {
            writeln!(text, "  drift       unknown, and taken for cost: this sweep has no reference load; sweep again")
        }
    };
    for (reason, cells) in &fitted.left_out {
        let _ = writeln!(text, "  left out    {cells} cells {reason}");
    }
}

fn error(error: super::sweep::Error) -> String {
    format!("{:.0} % median, {:.0} % worst", 100.0 * error.median, 100.0 * error.worst)
}

fn assumptions(fitted: &Fitted, demand: &Demand, text: &mut String) {
    let _ = write!(
        text,
        "\nIt assumes that\n  \
         - each node has {} cores of its own like the measured ones ({}); in the sweep all nodes and the generator shared them,\n    \
         the generator's share is fitted apart and left out;\n  \
         - each shard has 3 replicas, and replicas and leaders are spread evenly: the busiest node sets the pace;\n    \
         a node runs its shards on one core and its log on another: with workers on more cores it may carry more;\n  \
         - a round trip takes {} ms and an fsync {} ms longer than in the sweep (--round-trip, --fsync); a call takes two\n    \
         round trips, and the way from a client to its gateway is not included;\n  \
         - names spread the load evenly over shards, and the workload is otherwise the sweep's;\n  \
         - the p99 is raised by the model's median error ({:.0} %) before it is held against the objective.\n",
        demand.cores_per_node,
        fitted.cpu,
        demand.round_trip_ms,
        demand.fsync_ms,
        100.0 * fitted.p99_error.median,
    );
}

pub(super) fn checked(demand: &Demand, checked: &Checked) -> String {
    let Checked { predicted, measured, speed, ref limited } = *checked;
    let verdict = if measured >= demand.load { "holds" } else { "does not hold" };
    let off = match measured > 0.0 {
        true => format!("{:+.0} %", 100.0 * (predicted / measured - 1.0)),
        false => "too much".to_owned(),
    };
    let limited = limited.as_ref().map_or_else(String::new, |why| {
        format!("  The cluster may carry more. At the next higher load the generator may have been the limit: {why}.\n")
    });
    format!(
        "\nThe plan {verdict}: with one node lost the cluster carried {} operations/s within the objective.\n  \
         The model says {} ({off}), for a machine that is now {speed:.2} times as fast as in the sweep.\n{limited}",
        rate(measured),
        rate(predicted),
    )
}

fn rate(rate: f64) -> String {
    match rate {
        _ if rate >= 1e6 => format!("{:.2}M", rate / 1e6),
        _ if rate >= 1e4 => format!("{:.0}K", rate / 1e3),
        _ => format!("{rate:.0}"),
    }
}

fn time(ms: f64) -> String {
    match ms {
        _ if ms < 1.0 => format!("{:.0} µs", ms * 1e3),
        _ if ms < 1e3 => format!("{ms:.1} ms"),
        _ => format!("{:.1} s", ms / 1e3),
    }
}
