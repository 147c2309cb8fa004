//! The files of this folder that `wardlock dev --observe` needs. They are a crate so that an installed program has them.

macro_rules! files {
    ($($path:literal,)*) => { &[$(($path, include_str!($path))),*] };
}

/// The path of each file below `deploy`, and its text.
pub const MONITORING: &[(&str, &str)] = files![
    "prometheus/prometheus.yml",
    "prometheus/recording.yml",
    "prometheus/alerts.yml",
    "prometheus/probes.yml",
    "grafana/provisioning/dashboards/wardlock.yml",
    "grafana/provisioning/datasources/wardlock.yml",
    "grafana/dashboards/overview.json",
    "grafana/dashboards/shards.json",
    "grafana/dashboards/moves.json",
    "grafana/dashboards/sessions.json",
    "grafana/dashboards/access.json",
    "grafana/dashboards/node.json",
];
