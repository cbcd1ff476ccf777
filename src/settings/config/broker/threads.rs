//! Where the broker's threads run, and how they do I/O.

use std::collections::BTreeSet;

use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// The size of the C library's processor sets.
const CPUS_MAX: usize = 1024;

/// `io.driver`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DriverSetting {
    Auto,
    Ring,
    PlainRing,
    Epoll,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ThreadSettings {
    pub driver: DriverSetting,
    /// The processor of each shard. Empty if the broker chooses.
    pub shard_cpus: Vec<usize>,
    /// The processors of all other threads. Empty if the broker chooses.
    pub worker_cpus: Vec<usize>,
}

/// Parses a list of processors in the kernel's notation, such as `2-15,18`. The result is sorted.
pub fn parse_cpus(text: &str) -> Option<Vec<usize>> {
    let mut cpus = BTreeSet::new();
    for part in text.split(',').filter(|_| !text.trim().is_empty()) {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (usize, usize) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
        cpus.extend((first <= last && last < CPUS_MAX).then_some(first..=last)?);
    }
    Some(cpus.into_iter().collect())
}

pub(super) fn read(reader: &Reader<'_>) -> Result<ThreadSettings, SettingError> {
    let cpus = |name| {
        let problem = format!("expected processor numbers below {CPUS_MAX}, such as 2-15,18");
        parse_cpus(&reader.text(name)?).ok_or_else(|| reader.refuse(name, problem))
    };
    let (shard_cpus, worker_cpus) = (cpus("shard.cpus")?, cpus("worker.cpus")?);
    let cores: usize = reader.whole("cores")?;
    if cores != 0 && !shard_cpus.is_empty() && cores != shard_cpus.len() {
        let problem = format!("cores={cores} needs as many processors: remove one of the settings");
        return Err(reader.refuse("shard.cpus", problem));
    }
    let driver = match reader.text("io.driver")?.as_str() {
        "io_uring" => DriverSetting::Ring,
        "io_uring_plain" => DriverSetting::PlainRing,
        "epoll" => DriverSetting::Epoll,
        _ => DriverSetting::Auto,
    };
    Ok(ThreadSettings { driver, shard_cpus, worker_cpus })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_listed_as_the_kernel_does() {
        assert_eq!(parse_cpus("7, 2-4,3\n"), Some(vec![2, 3, 4, 7]));
        assert_eq!(parse_cpus("\n"), Some(vec![]));
        for wrong in ["4-2", "1,", "-1", "a", "0-99999999999", "1024"] {
            assert_eq!(parse_cpus(wrong), None, "{wrong}");
        }
    }
}
