//! Follows the files of a pool through renames and removals, so that each is reopened under its
//! current name.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use super::lock;

/// The fewest additions between two searches for dropped files.
const SWEEP_MIN: usize = 64;

/// The current path of a file; `None` once the file is removed or replaced.
pub(super) type CurrentPath = Arc<Mutex<Option<PathBuf>>>;

type Followers = Vec<Weak<Mutex<Option<PathBuf>>>>;

#[derive(Debug, Default)]
pub(super) struct FilePaths {
    /// Paths are ordered by component, so the files of a directory directly follow it.
    by_path: BTreeMap<PathBuf, Followers>,
    additions_until_sweep: usize,
}

impl FilePaths {
    pub(super) fn follow(&mut self, path: &Path) -> CurrentPath {
        // A core that drops a file must not wait for this map, so its entry is removed here.
        if self.additions_until_sweep == 0 {
            self.by_path.retain(|_, followers| {
                followers.retain(|it| it.strong_count() > 0);
                !followers.is_empty()
            });
            self.additions_until_sweep = self.by_path.len().max(SWEEP_MIN);
        }
        self.additions_until_sweep -= 1;
        let current = Arc::new(Mutex::new(Some(path.to_owned())));
        self.by_path.entry(path.to_owned()).or_default().push(Arc::downgrade(&current));
        current
    }

    /// Notes that a file, or a directory with all in it, is gone.
    pub(super) fn removed(&mut self, path: &Path) {
        self.take_within(path).iter().for_each(|(_, followers)| tell(followers, None));
    }

    /// Notes that a file or directory has a new name, and has replaced whatever had that name.
    pub(super) fn renamed(&mut self, from: &Path, to: &Path) {
        let moved = self.take_within(from);
        self.removed(to);
        for (old, followers) in moved {
            let inside = old.strip_prefix(from).expect("taken from within");
            let new: PathBuf = to.components().chain(inside.components()).collect();
            tell(&followers, Some(&new));
            self.by_path.insert(new, followers);
        }
    }

    fn take_within(&mut self, path: &Path) -> Vec<(PathBuf, Followers)> {
        let later = self.by_path.range(path.to_owned()..).map(|(other, _)| other);
        let within: Vec<_> = later.take_while(|it| it.starts_with(path)).cloned().collect();
        within.iter().filter_map(|it| self.by_path.remove_entry(it)).collect()
    }
}

fn tell(followers: &Followers, path: Option<&Path>) {
    for current in followers.iter().filter_map(Weak::upgrade) {
        *lock(&current) = path.map(Path::to_owned);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_takes_only_its_own_files_along() {
        let mut paths = FilePaths::default();
        let files = ["d/t-1/a", "d//t-1/b", "d/t-1-future/a", "d/t-10/a", "d/u/a"]
            .map(|path| paths.follow(Path::new(path)));
        paths.renamed(Path::new("d/t-1"), Path::new("d/u"));
        paths.renamed(Path::new("d/u/b"), Path::new("d/u/c"));
        paths.removed(Path::new("d/t-10"));
        let now = files.map(|it| lock(&it).as_ref().map(|path| path.display().to_string()));
        let expected = [Some("d/u/a"), Some("d/u/c"), Some("d/t-1-future/a"), None, None];
        assert_eq!(now.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn dropped_files_are_forgotten() {
        let mut paths = FilePaths::default();
        (0..1000).for_each(|number| drop(paths.follow(Path::new(&format!("d/{number}")))));
        assert!(paths.by_path.len() <= SWEEP_MIN);
    }
}
