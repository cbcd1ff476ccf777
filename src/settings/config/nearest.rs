//! Suggests the closest known name for a misspelled one.

use strsim::osa_distance;

/// Maximum length of a name that gets a suggestion. A longer name is not a plausible typo.
const NAME_LEN_MAX: usize = 128;

/// Returns the candidate with the smallest edit distance from `name`, if it is close enough to be a
/// plausible typo.
pub fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if name.len() > NAME_LEN_MAX {
        return None;
    }
    let changes_max = (name.len() / 4).clamp(1, 6);
    candidates
        .filter(|candidate| candidate.len().abs_diff(name.len()) <= changes_max)
        .map(|candidate| (osa_distance(name, candidate), candidate))
        .min()
        .filter(|(changes, _)| *changes <= changes_max)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_typing_mistakes() {
        for (from, to, changes) in [
            ("", "abc", 3),
            ("num.partitions", "num.partitions", 0),
            ("num.partition", "num.partitions", 1),
            ("num_partitions", "num.partitions", 1),
            ("num.patritions", "num.partitions", 1),
            ("abc", "xyz", 3),
        ] {
            assert_eq!(osa_distance(from, to), changes, "{from} {to}");
        }
    }

    #[test]
    fn far_names_are_not_guessed() {
        let known = ["log.dirs", "log.dir", "cores"];
        assert_eq!(nearest("log.dri", known.into_iter()), Some("log.dir"));
        assert_eq!(nearest("logs.dirs", known.into_iter()), Some("log.dirs"));
        assert_eq!(nearest("disk.location", known.into_iter()), None);
        assert_eq!(nearest(&"x".repeat(1_000_000), known.into_iter()), None);
    }
}
