//! The metrics of the log directories' devices.

use std::collections::BTreeMap;

use super::escaped;
use super::page::Page;
use crate::shard::DeviceReport;
use crate::store::{DiskPace, DiskRates, DiskShortage};

const LABEL: &str = "log_directory";
/// The names are the values of `disk.bottleneck`.
const BOTTLENECKS: [(DiskShortage, &str, Rate); 2] = [
    (DiskShortage::Bytes, "bytes", |it| it.bytes_per_second),
    (DiskShortage::Operations, "operations", |it| it.operations_per_second),
];

type Rate = fn(DiskRates) -> u64;

/// Every core reports every device. Each metric has the worst of the cores' values.
pub(super) fn write<'a>(page: &mut Page, reports: impl Iterator<Item = &'a DeviceReport>) {
    let mut devices = BTreeMap::<String, Vec<&DeviceReport>>::new();
    reports.for_each(|it| devices.entry(escaped(&it.log_directory)).or_default().push(it));
    let least = |value: fn(&DeviceReport) -> Option<u64>| {
        devices.iter().filter_map(move |(path, cores)| {
            Some((path, cores.iter().copied().filter_map(value).min()?))
        })
    };
    let any = |holds: fn(&DeviceReport) -> bool| {
        devices.iter().map(move |(path, cores)| (path, u8::from(cores.iter().copied().any(holds))))
    };
    let help = "Space on the device of a log directory.";
    page.labeled("millstream_device_free_bytes", help, LABEL, least(|it| it.free_bytes));
    let help = "Whether produce is refused for lack of space there.";
    page.labeled("millstream_device_full", help, LABEL, any(|it| it.is_full));
    let help = "Whether a log directory is missing or has failed.";
    page.labeled("millstream_log_directory_offline", help, LABEL, any(|it| it.is_offline));
    let help = "Whether the replicas there give way, because the device is slow or hung.";
    page.labeled("millstream_device_slow", help, LABEL, any(|it| it.is_slow));
    let help = "Whether the device keeps pausing, while disk quorums hide that from clients.";
    page.labeled("millstream_device_pausing", help, LABEL, any(|it| it.is_pausing));

    let help = "Each core's limit for compaction, scrubs and moves while producers use the device.";
    let allowances = least(|it| Some(it.pace?.maintenance_bytes_per_second?.get()));
    page.labeled("millstream_device_allowance_bytes_per_second", help, LABEL, allowances);
    let help = "The bytes a second that the broker assumes the device to take.";
    let bytes = least(|it| Some(it.pace?.assumed?.bytes_per_second));
    page.labeled("millstream_device_assumed_bytes_per_second", help, LABEL, bytes);
    let help = "The writes a second that the broker assumes the device to take.";
    let operations = least(|it| Some(it.pace?.assumed?.operations_per_second));
    page.labeled("millstream_device_assumed_operations_per_second", help, LABEL, operations);

    let name = "millstream_device_used_ratio";
    page.head(name, "gauge", "The part of the assumed rate that the broker has lately used.");
    for (path, cores) in &devices {
        for (_, kind, rate) in BOTTLENECKS {
            let ratio = |pace: DiskPace| Some(rate(pace.used) as f64 / rate(pace.assumed?) as f64);
            if let Some(value) = cores.iter().filter_map(|it| ratio(it.pace?)).reduce(f64::max) {
                page.sample(name, &format!("{{{LABEL}=\"{path}\",kind=\"{kind}\"}}"), value);
            }
        }
    }
    let name = "millstream_device_bottleneck";
    page.head(name, "gauge", "Whether the broker treats this as the device's bottleneck.");
    for (path, cores) in &devices {
        for (shortage, kind, _) in BOTTLENECKS {
            let paces = cores.iter().filter_map(|it| it.pace);
            if let Some(value) = paces.map(|it| u8::from(it.shortage == shortage)).max() {
                page.sample(name, &format!("{{{LABEL}=\"{path}\",kind=\"{kind}\"}}"), value);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use core::num::NonZeroU64;

    use super::*;
    use crate::io::FileName;

    #[test]
    fn a_device_has_the_worst_values_of_its_cores_and_no_pace_without_a_log() {
        let report = |path, is_slow, pace: Option<(DiskShortage, u64)>| DeviceReport {
            directory_id: crate::types::Uuid::ZERO,
            log_directory: FileName::new(path),
            free_bytes: None,
            is_full: false,
            is_slow,
            is_pausing: false,
            is_offline: false,
            pace: pace.map(|(shortage, allowance)| DiskPace {
                shortage,
                assumed: Some(DiskRates { bytes_per_second: 14, operations_per_second: 40 }),
                used: DiskRates { bytes_per_second: allowance.min(7), operations_per_second: 10 },
                maintenance_bytes_per_second: NonZeroU64::new(allowance),
                ..DiskPace::default()
            }),
        };
        let reports = [
            report("a", false, Some((DiskShortage::Nothing, 0))),
            report("a", true, Some((DiskShortage::Bytes, 7))),
            report("a", false, Some((DiskShortage::Nothing, 9))),
            report("b\n", false, None),
        ];
        let mut page = Page::default();
        write(&mut page, reports.iter());
        let text = page.into_text();
        let samples = text.lines().filter_map(|it| it.strip_prefix("millstream_device_"));
        assert_eq!(
            samples
                .filter(|it| !it.starts_with("full") && !it.starts_with("pausing"))
                .collect::<Vec<_>>(),
            [
                r#"slow{log_directory="a"} 1"#,
                r#"slow{log_directory="b\n"} 0"#,
                r#"allowance_bytes_per_second{log_directory="a"} 7"#,
                r#"assumed_bytes_per_second{log_directory="a"} 14"#,
                r#"assumed_operations_per_second{log_directory="a"} 40"#,
                r#"used_ratio{log_directory="a",kind="bytes"} 0.5"#,
                r#"used_ratio{log_directory="a",kind="operations"} 0.25"#,
                r#"bottleneck{log_directory="a",kind="bytes"} 1"#,
                r#"bottleneck{log_directory="a",kind="operations"} 0"#,
            ]
        );
    }
}
