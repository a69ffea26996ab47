//! Tables of metrics, from their declarations.

use std::collections::BTreeMap;

use raftlog_telemetry::exposition;

use crate::cell;

/// The metrics that these packages declare.
///
/// # Errors
/// When a package declares none.
pub fn table(packages: &[&str]) -> Result<String, String> {
    let mut rows = BTreeMap::new();
    for &package in packages {
        let before = rows.len();
        for metric in raftlog_metrics::declared().filter(|metric| metric.package == package) {
            rows.insert(
                exposition::name(&metric.served_name()).into_owned(),
                cell(metric.help()),
            );
        }
        if rows.len() == before {
            return Err(format!("package {package} declares no metric"));
        }
    }
    let rows = rows.iter().map(|(name, help)| format!("| `{name}` | {help} |\n"));
    Ok("| metric | meaning |\n| --- | --- |\n".to_owned() + &rows.collect::<String>())
}
