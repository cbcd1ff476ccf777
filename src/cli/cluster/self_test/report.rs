//! Formats the results of a self-test.

use crate::cli::json::Json;
use crate::cli::table::Table;
use crate::cli::units;
use crate::insight::self_test::{SelfTestRemark, SelfTestResults, rate_text};
use crate::runtime::self_test::SelfTestSubject;

pub(super) struct SelfTestReport {
    pub(super) results: SelfTestResults,
    pub(super) odd: Vec<SelfTestRemark>,
    /// The running nodes without the broker role.
    pub(super) controllers: Vec<i32>,
}

impl SelfTestReport {
    pub(super) fn has_passed(&self) -> bool {
        self.odd.is_empty() && self.results.unjudged.is_empty()
    }

    fn tables(&self) -> [Table; 3] {
        let mut disks = Table::new(&["NODE", "DIRECTORY", "WRITE", "READ", "DURABLE WRITE", "P99"]);
        let mut links = Table::new(&["NODE", "TO NODE", "SEND", "ROUND TRIP", "P99"]);
        let mut buckets = Table::new(&["NODE", "BUCKET UPLOAD", "DOWNLOAD", "SMALL READ", "P99"]);
        for ((node, subject), speed) in &self.results.speeds {
            let (node, write) = (node.to_string(), rate_text(speed.write_bytes_per_second));
            let read = speed.read_bytes_per_second.map_or("-".to_owned(), rate_text);
            let [median, p99] = [speed.median_nanos, speed.p99_nanos].map(units::nanos);
            match subject {
                SelfTestSubject::Disk(it) => {
                    disks.row(vec![node, it.path.clone(), write, read, median, p99]);
                }
                SelfTestSubject::Link(to) => {
                    links.row(vec![node, to.to_string(), write, median, p99])
                }
                SelfTestSubject::Bucket => buckets.row(vec![node, write, read, median, p99]),
            }
        }
        [disks, links, buckets]
    }

    pub(super) fn text(&self) -> String {
        let tables = self.tables().into_iter().filter(|it| !it.is_empty());
        let mut lines = Vec::from_iter(tables.map(|it| it.render(0)));
        for (label, all) in
            [("odd one out", &self.odd), ("could not be judged", &self.results.unjudged)]
        {
            lines.extend(all.iter().map(|it| format!("{label}: {}: {}", it.subject, it.reason)));
        }
        lines.extend(self.controllers.iter().map(|node| {
            format!("not measured: node {node} is only a controller: run `millstream check` there")
        }));
        lines.extend(self.has_passed().then(|| "no odd one out".to_owned()));
        if let Some(rate) = self.results.expected_rate() {
            lines.push(format!(
                "expect at most {} from producers with replication factor {}; the limit is the {}",
                rate_text(rate.bytes_per_second),
                rate.replicas,
                rate.limited_by
            ));
            let tiered = rate.tiered_bytes_per_second.map(rate_text);
            lines.extend(tiered.map(|rate| format!("expect at most {rate} into tiered topics")));
        }
        lines.join("\n") + "\n"
    }

    pub(super) fn json(&self) -> Json {
        let measurements = self.results.speeds.iter().map(|((node, subject), speed)| {
            let (kind, directory, peer) = match subject {
                SelfTestSubject::Disk(it) => ("disk", Some(Json::text(&it.path)), None),
                SelfTestSubject::Link(peer) => ("network", None, Some(*peer)),
                SelfTestSubject::Bucket => ("bucket", None, None),
            };
            Json::object([
                ("node", (*node).into()),
                ("kind", Json::text(kind)),
                ("directory", directory.into()),
                ("peer", peer.into()),
                ("write_bytes_per_second", speed.write_bytes_per_second.into()),
                ("read_bytes_per_second", speed.read_bytes_per_second.into()),
                ("median_seconds", Json::Nanos(speed.median_nanos)),
                ("p99_seconds", Json::Nanos(speed.p99_nanos)),
            ])
        });
        let remark = |it: &SelfTestRemark| {
            Json::object([("subject", Json::text(&it.subject)), ("reason", Json::text(&it.reason))])
        };
        let expected = self.results.expected_rate().map(|it| {
            Json::object([
                ("bytes_per_second", it.bytes_per_second.into()),
                ("replication_factor", it.replicas.into()),
                ("limited_by", Json::Text(it.limited_by)),
                ("tiered_bytes_per_second", it.tiered_bytes_per_second.into()),
            ])
        });
        Json::object([
            ("passed", Json::Bool(self.has_passed())),
            ("measurements", Json::list(measurements)),
            ("odd", Json::list(self.odd.iter().map(remark))),
            ("not_judged", Json::list(self.results.unjudged.iter().map(remark))),
            ("controllers_not_measured", Json::ids(&self.controllers)),
            ("expected", expected.into()),
        ])
    }
}
