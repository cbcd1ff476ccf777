//! The outcomes of all cases, and their text form.

use std::collections::BTreeMap;
use std::fmt::Write as _;

/// Stands for the users that no other line of a section names.
const OTHERS: &str = "others";

type ByUser = BTreeMap<String, String>;

/// Outcomes by case, version and user.
#[derive(Default, PartialEq, Eq)]
pub struct Transcript(BTreeMap<String, BTreeMap<i16, ByUser>>);

impl Transcript {
    pub fn insert(&mut self, case: &str, version: i16, user: &str, outcome: String) {
        let by_user = self.0.entry(case.to_owned()).or_default().entry(version).or_default();
        assert!(by_user.insert(user.to_owned(), outcome).is_none(), "{case} is there twice");
    }

    /// Each case, version, user and outcome.
    pub fn iter(&self) -> impl Iterator<Item = (&str, i16, &str, &str)> {
        self.0.iter().flat_map(|(case, versions)| {
            versions.iter().flat_map(move |(version, users)| {
                users.iter().map(move |(user, outcome)| (&**case, *version, &**user, &**outcome))
            })
        })
    }

    /// A version that is newer than all recorded ones gets the outcome of the newest.
    pub fn outcome(&self, case: &str, version: i16, user: &str) -> Option<&str> {
        let (_, users) = self.0.get(case)?.range(..=version).next_back()?;
        users.get(user).or(users.get(OTHERS)).map(String::as_str)
    }

    /// Writes a section for each version whose outcomes differ from those of the version before.
    pub fn text(&self) -> String {
        let mut text = String::new();
        for (case, versions) in &self.0 {
            let mut before = None;
            for (version, users) in versions.iter().filter(|it| before.replace(it.1) != Some(it.1))
            {
                writeln!(text, "{case}, from version {version}").unwrap();
                let mut by_outcome = BTreeMap::<&str, Vec<&str>>::new();
                for (user, outcome) in users {
                    by_outcome.entry(outcome).or_default().push(user);
                }
                let mut lines: Vec<_> = by_outcome.into_iter().collect();
                lines.sort_by_key(|(_, users)| users.len());
                for (outcome, named) in lines {
                    let is_most = named.len() > 10 && 2 * named.len() > users.len();
                    let named = if is_most { OTHERS.to_owned() } else { named.join(" ") };
                    writeln!(text, "  {named}:\n    = {outcome}").unwrap();
                }
            }
        }
        text.replace("= \n", "=\n")
    }

    pub fn parse(text: &str) -> Self {
        let (mut transcript, mut section, mut users) = (Self::default(), ("", 0), "");
        for line in text.lines() {
            if let Some(outcome) = line.strip_prefix("    =") {
                for user in users.split(' ') {
                    transcript.insert(section.0, section.1, user, outcome.trim().to_owned());
                }
            } else if let Some(named) = line.strip_prefix("  ") {
                users = named.trim_end_matches(':');
            } else {
                let (case, version) = line.split_once(", from version ").unwrap();
                section = (case, version.parse().unwrap());
            }
        }
        transcript
    }
}
