//! Groups that commit offsets on a schedule, beside the measured load.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use millstream::client::groups::commit;
use millstream::client::{ClientError, Cluster};
use millstream::load::Latencies;
use millstream::types::Offset;

use crate::Result;
use crate::figures::{self, Figures};
use crate::turn::Turn;

const INTERVAL: Duration = Duration::from_millis(50);

/// Runs `measure` while `groups` groups commit an offset of `topic`, and adds their latencies.
pub(crate) fn beside<T>(
    (address, topic, groups): (&str, &str, u32),
    turn: &Turn,
    measure: impl FnOnce() -> Result<(Figures, T)>,
) -> Result<(Figures, T)> {
    let offsets = BTreeMap::from([((topic.to_owned(), 0), Offset::ZERO)]);
    let mut clients = Vec::new();
    for id in (0..groups).map(|number| format!("committer-{number}")) {
        let mut cluster = Cluster::new(address)?;
        // The first commit waits for the offsets topic.
        commit(&mut cluster, &id, None, &offsets)?;
        clients.push((id, cluster));
    }
    let start = Instant::now();
    let from = start + Duration::from_secs(turn.warm_up);
    let until = from + Duration::from_secs(turn.seconds);
    let keep_committing = |number: u32, (id, mut cluster): (String, Cluster)| {
        let (mut due, mut latencies) = (start + INTERVAL * number / groups, Latencies::default());
        while due < until {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            commit(&mut cluster, &id, None, &offsets)?;
            // From the due time, so that a stall counts for each commit that it has held back.
            latencies.record(due.elapsed(), (due >= from).into());
            due += INTERVAL;
        }
        Ok::<_, ClientError>(latencies)
    };
    thread::scope(|scope| {
        let spawn = |(number, client)| scope.spawn(move || keep_committing(number, client));
        let threads = Vec::from_iter((0..).zip(clients).map(spawn));
        let ((mut figures, rest), mut all) = (measure()?, Latencies::default());
        for thread in threads {
            all.add(&thread.join().expect("a committer does not panic")?);
        }
        figures.extend(figures::of_histogram("commit", all.histogram()));
        Ok((figures, rest))
    })
}
