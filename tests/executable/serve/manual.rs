//! Checks the manual's list of metrics against a running broker.

use std::collections::BTreeMap;
use std::fs;

use millstream_testing::admin::page;
use millstream_testing::folder::Folder;

use super::starting::started;

const MONITORING: &str = "docs/monitoring.md";

#[test]
fn the_manual_has_every_metric() {
    let folder = Folder::on_disk();
    let broker = started(&folder, &[]);
    let (_, metrics) = page(broker.admin_address(), "/metrics");
    let types = metrics.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let exposed: BTreeMap<&str, &str> = types.collect();
    let manual = fs::read_to_string(MONITORING).unwrap();
    let mut described = BTreeMap::new();
    for line in manual.lines() {
        let cells: Vec<&str> = line.split(" | ").collect();
        let name = cells[0].strip_prefix("| `").and_then(|name| name.strip_suffix('`'));
        let types = ["counter", "gauge", "histogram", "untyped"];
        if let (Some(name), Some(kind)) = (name, cells.get(1).filter(|kind| types.contains(kind))) {
            described.insert(name, *kind);
            assert!(
                exposed.contains_key(name),
                "{MONITORING} describes {name}, which is not exposed"
            );
        }
    }
    for (name, kind) in exposed {
        assert_eq!(described.get(name), Some(&kind), "{MONITORING} lacks {name}, a {kind}");
    }
    broker.stop_cleanly();
}
