//! Makes room in a full extract of the audit log. The *source* of a line is its principal and its
//! API. The sources with the most bytes lose their oldest lines, so a flood removes its own lines.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use serde::Deserialize;

use super::files::open_private;

#[derive(Deserialize, Default, Hash)]
struct LineSource {
    principal: Option<String>,
    api: Option<String>,
}

/// Replaces the file by one of at most `bytes_max`. A crash leaves the old or the new file.
pub(super) fn thin(path: &str, bytes_max: u64) -> io::Result<()> {
    let (mut old, hasher) = (BufReader::new(File::open(path)?), RandomState::new());
    let measure = |line: Vec<u8>| {
        let source: LineSource = serde_json::from_slice(&line).unwrap_or_default();
        (hasher.hash_one(source), line.len() as u64 + 1)
    };
    let lines = (&mut old).split(b'\n').map(|line| line.map(measure));
    let kept = select(&lines.collect::<io::Result<Vec<_>>>()?, bytes_max);
    old.rewind()?;
    let new_path = format!("{path}.new");
    let mut new = BufWriter::new(open_private(&new_path)?);
    new.get_ref().set_len(0)?;
    for (line, is_kept) in old.split(b'\n').zip(kept) {
        let line = line?;
        if is_kept {
            new.write_all(&line)?;
            new.write_all(b"\n")?;
        }
    }
    new.flush()?;
    new.get_ref().sync_data()?;
    fs::rename(new_path, path)
}

/// Takes the source and the size of each line, oldest first, and returns which lines stay.
fn select(lines: &[(u64, u64)], bytes_max: u64) -> Vec<bool> {
    // A line's rank is the size of the newer lines of its source.
    let (mut newer_bytes, mut ranked) = (BTreeMap::<u64, u64>::new(), Vec::new());
    for (index, (source, bytes)) in lines.iter().enumerate().rev() {
        let newer = newer_bytes.entry(*source).or_default();
        ranked.push((*newer, Reverse(index)));
        *newer += bytes;
    }
    ranked.sort_unstable();
    let (mut kept, mut left) = (vec![false; lines.len()], bytes_max);
    for (_, Reverse(index)) in ranked {
        if let Some(rest) = left.checked_sub(lines[index].1) {
            (kept[index], left) = (true, rest);
        }
    }
    kept
}
