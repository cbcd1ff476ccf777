//! Rebuilds the entries of missing or damaged pages from the `.meta` objects in the folder.

use core::cmp::Reverse;
use core::ops::Range;
use std::collections::BTreeSet;

use super::walk::{PageFolder, PagedContent};
use crate::tier::{BucketError, FolderSurvey, Manifest, RemoteSegment};
use crate::types::{ColdSort as _, Offset, Timestamp};

/// Makes one flat manifest of a root and the content of its pages.
pub(super) fn join(
    folder: PageFolder<'_>,
    mut root: Manifest,
    PagedContent { mut segments, lost, .. }: PagedContent,
) -> Result<Manifest, BucketError> {
    let bytes = root.bytes();
    segments.append(&mut root.segments);
    let mut whole = Manifest { segments, paged: None, ..root };
    if lost.is_empty() {
        return Ok(whole);
    }
    // No segment was uploaded after the newest, so retention cannot come early.
    let uploaded_at = whole.segments.last().map_or(Timestamp::NONE, |it| it.uploaded_at);
    let listing = folder.store.list(&folder.keys.folder())?;
    let survey = FolderSurvey::run(folder.store, folder.keys, &listing, &whole, uploaded_at)?;
    let mut gaps = Vec::new();
    let mut candidates = survey.adoptable();
    // A root that was put back cannot have named the uploads of later leaders. They stay unnamed,
    // so that its next leader adopts them.
    candidates.retain(|it| it.name.leader_epoch <= whole.leader_epoch);
    // Such a root also predates a cut of its own records, so it has not named the uploads after that cut.
    if let Some((cut, _)) = survey.given_up.cut_of(&whole) {
        candidates.retain(|it| it.name.base_offset < cut);
    }
    for (offsets, largest_timestamp) in &lost {
        let found = chain(&candidates, offsets);
        let starts = [offsets.start].into_iter().chain(found.iter().map(|it| it.end_offset));
        let ends = found.iter().map(|it| it.name.base_offset).chain([offsets.end]);
        let between = starts.zip(ends).filter(|(start, end)| start < end);
        gaps.extend(between.map(|(start, end)| (start..end, *largest_timestamp)));
        whole.segments.extend(found);
    }
    whole.segments.cold_sort_by_key(|it| it.end_offset);
    let fillers = fill(&whole, &gaps, bytes);
    whole.segments.extend(fillers);
    whole.segments.cold_sort_by_key(|it| it.end_offset);
    // The choice between overlapping segments proves nothing, so the others must not become garbage.
    let is_doubtful = |it: &&RemoteSegment| {
        lost.iter().any(|(lost, _)| it.name.base_offset < lost.end && it.end_offset > lost.start)
            && whole.segments_after(it.name.base_offset).first() != Some(*it)
    };
    let doubtful: BTreeSet<_> = candidates.iter().filter(is_doubtful).map(|it| it.name).collect();
    whole.set_aside.extend(survey.complete.iter().filter(|it| doubtful.contains(&it.name)));
    Ok(whole)
}

/// The segments that served `offsets`. Of two that overlap, that of the earlier leader is most likely a
/// failed upload.
fn chain(unnamed: &[RemoteSegment], offsets: &Range<Offset>) -> Vec<RemoteSegment> {
    let (mut sorted, mut chain) = (unnamed.to_vec(), Vec::<RemoteSegment>::new());
    let from = |it: &RemoteSegment| it.name.base_offset.max(offsets.start);
    sorted.retain(|it| from(it) < it.end_offset.min(offsets.end));
    sorted.cold_sort_by_key(|it| (from(it), Reverse((it.name.leader_epoch, it.end_offset))));
    sorted.dedup_by_key(|it| from(it));
    for segment in sorted {
        if let Some(last) = chain.last_mut().filter(|it| it.end_offset > from(&segment)) {
            if segment.name.leader_epoch < last.name.leader_epoch {
                continue;
            }
            last.end_offset = from(&segment);
        }
        chain.push(RemoteSegment { end_offset: segment.end_offset.min(offsets.end), ..segment });
    }
    chain
}

/// The entries for the offsets that no unnamed segment has. The root's total of `bytes` shows whether
/// they were holes, or the served parts of segments that were cut. Otherwise segments are missing,
/// and consumers must not skip them silently.
fn fill(whole: &Manifest, gaps: &[(Range<Offset>, Timestamp)], bytes: u64) -> Vec<RemoteSegment> {
    let served_part = |(gap, _): &(Range<Offset>, Timestamp)| {
        let was_cut = |it: &&RemoteSegment| {
            it.name.base_offset.max(whole.start) == gap.start && it.end_offset > gap.end
        };
        whole.set_aside.iter().rfind(was_cut).map(|it| RemoteSegment { end_offset: gap.end, ..*it })
    };
    let placeholder = |(gap, largest): &(Range<Offset>, Timestamp)| {
        let next = whole.segments_after(gap.end).first().expect("the root has the newest segment");
        RemoteSegment::placeholder(
            gap.clone(),
            &RemoteSegment { largest_timestamp: *largest, ..*next },
        )
    };
    let parts: Vec<_> = gaps.iter().filter_map(served_part).collect();
    match bytes.checked_sub(whole.bytes()) {
        Some(0) => Vec::new(),
        Some(lacking) if lacking == parts.iter().map(|it| it.bytes).sum::<u64>() => parts,
        _ => gaps.iter().map(placeholder).collect(),
    }
}
