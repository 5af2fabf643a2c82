//! Metrics and their labels.

use std::collections::BTreeSet;

use super::assert_nothing_removed;
use super::leases::{acquire_all, use_leases};
use crate::support::{Gateway, LONG_TIMEOUTS, Version};

/// Returns each metric with its type, and each of its labels, as the reference lists them.
fn documented(version: Version) -> BTreeSet<String> {
    let page = version.read("docs/reference/metrics.md");
    let rows = page.lines().filter(|line| line.starts_with("| `"));
    let names = rows.flat_map(|row| {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        let labels = cells[3].split(", ").filter(|label| !label.is_empty());
        let labels = labels.map(|label| format!("{} with {label}", cells[1]));
        let own = format!("{} {}", cells[1], cells[2]);
        labels.chain([own]).collect::<Vec<_>>()
    });
    names.collect()
}

/// Returns the series of a gateway after requests of every kind, without their values.
fn served(version: Version) -> BTreeSet<String> {
    let gateway = Gateway::start_version(version, &[], LONG_TIMEOUTS);
    use_leases(&gateway, &acquire_all(&gateway));
    let metrics = gateway.metrics();
    let series = metrics.lines().filter(|line| !line.starts_with('#'));
    let names = series.map(|line| line.rsplit_once(' ').unwrap().0);
    let names = names.filter(|name| !name.starts_with("redlockd_build_info"));
    names.map(str::to_owned).collect()
}

for_each_release!(no_metric_or_label_was_removed);
fn no_metric_or_label_was_removed(release: Version) {
    for names in [documented, served] {
        let [released, present] = [release, Version::Current].map(names);
        assert_nothing_removed(&released, &present);
    }
}
