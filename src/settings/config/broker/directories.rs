//! Log directory settings, including cordoned directories, which get no new partitions.

use super::BrokerSettings;
use crate::config::error::SettingError;
use crate::config::reader::Reader;

/// The wildcard that matches every directory in `cordoned.log.dirs`.
const ALL: &str = "*";

/// Reads `log.dirs`, falling back to `log.dir`.
pub(super) fn log_directories(reader: &Reader<'_>) -> Result<Vec<String>, SettingError> {
    let directories = reader.list("log.dirs")?;
    if directories.is_empty() { reader.list("log.dir") } else { Ok(directories) }
}

/// Reads `cordoned.log.dirs` and checks that each entry is in `directories`.
pub(super) fn cordoned(
    reader: &Reader<'_>,
    directories: &[String],
) -> Result<Vec<String>, SettingError> {
    let name = "cordoned.log.dirs";
    let cordoned = reader.list(name)?;
    let is_known = |path: &String| path == ALL || directories.iter().any(|it| is_same(it, path));
    if let Some(unknown) = cordoned.iter().find(|path| !is_known(path)) {
        let (known, names) = (directories.join(", "), "log.dirs or log.dir");
        let problem = format!("expected * or directories of {names}, not {unknown}: {known}");
        return Err(reader.refuse(name, problem));
    }
    Ok(cordoned)
}

/// Whether two paths name the same directory. Either may be relative to the broker's working
/// directory.
fn is_same(one: &str, other: &str) -> bool {
    let [one, other] = [one, other].map(|path| path.trim_end_matches('/'));
    let ends = |whole: &str, end: &str| {
        let rest = whole.strip_suffix(end.strip_prefix("./").unwrap_or(end));
        !end.starts_with('/') && rest.is_some_and(|rest| rest.ends_with('/'))
    };
    one == other || ends(one, other) || ends(other, one)
}

impl BrokerSettings {
    /// Returns `metadata.log.dir`, if set.
    pub fn metadata_log_directory(&self) -> Option<&str> {
        let given = self.layers().given("metadata.log.dir");
        given.map(|given| given.text.trim()).filter(|path| !path.is_empty())
    }

    /// Whether the log directory at `path` is closed to new partitions.
    pub fn is_cordoned(&self, path: &str) -> bool {
        self.cordoned_log_directories.iter().any(|it| it == ALL || is_same(it, path))
    }
}

#[cfg(test)]
mod tests {
    use super::is_same;

    #[test]
    fn a_directory_is_known_by_its_path_from_where_the_broker_was_started() {
        for (one, other) in [("/a/b", "/a/b/"), ("/x/data/b", "data/b"), ("./b", "/x/b")] {
            assert!(is_same(one, other) && is_same(other, one), "{one} {other}");
        }
        for (one, other) in [("/a/b", "/b"), ("/x/ab", "b"), ("a", "b"), ("/a", "/a/b")] {
            assert!(!is_same(one, other) && !is_same(other, one), "{one} {other}");
        }
    }
}
