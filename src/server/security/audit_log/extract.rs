//! Makes room in a full extract of the audit log. The *source* of a line is its principal and its
//! API. The sources with the most bytes lose lines, and first from the middle of their busiest
//! minutes. So a flood removes its own lines, and not the earlier ones of the same source.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufRead as _, BufReader, BufWriter, Seek as _, Write as _};

use serde::Deserialize;

use super::files::open_private;
use crate::types::ColdSort as _;

/// The length of a time in RFC 3339 up to its minute.
const MINUTE_BYTES: usize = "2026-01-31T12:00".len();

#[derive(Deserialize, Default)]
struct LineFields {
    principal: Option<String>,
    api: Option<String>,
    time: String,
}

/// The size of a line, and hashes of its source and its minute.
struct MeasuredLine {
    source: u64,
    minute: u64,
    bytes: u64,
}

/// Replaces the file by one of at most `bytes_max`. A crash leaves the old or the new file.
pub(super) fn thin(path: &str, bytes_max: u64) -> io::Result<()> {
    let (mut old, hasher) = (BufReader::new(File::open(path)?), RandomState::new());
    let measure = |line: Vec<u8>| {
        let LineFields { principal, api, time } = serde_json::from_slice(&line).unwrap_or_default();
        MeasuredLine {
            source: hasher.hash_one((principal, api)),
            minute: hasher.hash_one(time.get(..MINUTE_BYTES)),
            bytes: line.len() as u64 + 1,
        }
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

/// Orders the indexes of lines by their distance from the first or last line of their source in
/// their minute, and then from new to old. Distances up to `ordinary_depth` count as none.
fn by_priority(lines: &[MeasuredLine], ordinary_depth: usize) -> impl Iterator<Item = usize> {
    let key = |index: &usize| (lines[*index].source, lines[*index].minute);
    let mut indexes = Vec::from_iter(0..lines.len());
    indexes.cold_sort_by_key(key);
    let mut ordered = Vec::new();
    for burst in indexes.chunk_by(|one, other| key(one) == key(other)) {
        let depth = |at: usize| at.min(burst.len() - 1 - at).saturating_sub(ordinary_depth);
        ordered.extend(burst.iter().enumerate().map(|(at, index)| (depth(at), Reverse(*index))));
    }
    ordered.sort_unstable();
    ordered.into_iter().map(|(_, Reverse(index))| index)
}

/// Takes the lines, oldest first, and returns which of them stay.
fn select(lines: &[MeasuredLine], bytes_max: u64) -> Vec<bool> {
    // A line's rank is the size of the lines of its source that have priority over it.
    let (mut preferred_bytes, mut ranked) = (BTreeMap::<u64, u64>::new(), Vec::new());
    // A burst of up to about a hundredth of the file is ordinary work, and not a flood.
    for index in by_priority(lines, (bytes_max >> 16) as usize) {
        let preferred = preferred_bytes.entry(lines[index].source).or_default();
        ranked.push((*preferred, Reverse(index)));
        *preferred += lines[index].bytes;
    }
    ranked.sort_unstable();
    let (mut kept, mut left) = (vec![false; lines.len()], bytes_max);
    for (_, Reverse(index)) in ranked {
        if let Some(rest) = left.checked_sub(lines[index].bytes) {
            (kept[index], left) = (true, rest);
        }
    }
    kept
}
