use super::*;
use crate::tier::SegmentName;
use crate::types::Timestamp;

/// The epochs of a log, each with its first offset.
type Log = &'static [(i32, i64)];
/// The uploader's epoch and log, and the offsets at which its segments begin and end.
type Uploads = (i32, Log, &'static [i64]);

const FIRST: Log = &[(2, 0)];
/// The winner of an unclean election has cut `FIRST` at 15.
const CUT: Log = &[(2, 0), (3, 15)];
/// The metadata of earlier releases has no epochs.
const UNKNOWN: Log = &[];

fn epochs(log: Log, offsets: Range<i64>) -> LeaderEpochs {
    let mut epochs: LeaderEpochs =
        log.iter().map(|(epoch, at)| (LeaderEpoch::new(*epoch), Offset::new(*at))).collect();
    epochs.truncate_end(Offset::new(offsets.end));
    epochs.truncate_start(Offset::new(offsets.start));
    epochs
}

fn survey(all: &[Uploads]) -> FolderSurvey {
    let mut survey = FolderSurvey::default();
    for &(epoch, log, bounds) in all {
        for &[base, end] in bounds.array_windows() {
            let (base_offset, leader_epoch) = (Offset::new(base), LeaderEpoch::new(epoch));
            let (name, time) =
                (SegmentName { base_offset, leader_epoch, random: 9 }, Timestamp::new(1));
            survey.epochs.insert(name, epochs(log, base..end));
            survey.complete.push(RemoteSegment {
                name,
                end_offset: Offset::new(end),
                bytes: 100,
                first_timestamp: time,
                largest_timestamp: time,
                uploaded_at: time,
            });
        }
    }
    survey
}

/// The manifest that the last of these leaders has written.
fn manifest(named: &[Uploads]) -> Manifest {
    let (segments, (epoch, log, _)) = (survey(named).complete, named[named.len() - 1]);
    let end = segments.last().unwrap().end_offset;
    let (leader_epoch, epochs) = (LeaderEpoch::new(epoch), epochs(log, 0..end.get()));
    Manifest { leader_epoch, writer: 1, end, segments, epochs, ..Manifest::default() }
}

/// The segments as `BASE-END@UPLOADER`, and the number of those that are set aside.
fn shown(manifest: &Manifest) -> (String, usize) {
    let manifest = Manifest::decode(&manifest.encode()).unwrap();
    let text = |it: &RemoteSegment| {
        format!("{}-{}@{}", it.name.base_offset, it.end_offset, it.name.leader_epoch)
    };
    (Vec::from_iter(manifest.segments.iter().map(text)).join(" "), manifest.set_aside.len())
}

/// The manifest of a leader whose log has the offsets from `start` to 100.
fn claimed(named: &[Uploads], unnamed: &[Uploads], log: Log, start: i64) -> Manifest {
    let (mut manifest, survey, epochs) =
        (manifest(named), survey(unnamed), epochs(log, start..100));
    let offsets = Offset::new(start)..Offset::new(100);
    let local = LocalLog { leader_epoch: LeaderEpoch::new(9), offsets, epochs: &epochs };
    manifest.apply(&manifest.adoption_before(&survey, &local), &survey);
    manifest
}

fn restored(named: &[Uploads], unnamed: &[Uploads]) -> (String, usize) {
    let mut manifest = manifest(named);
    manifest.adopt(&survey(unnamed));
    shown(&manifest)
}

#[test]
fn the_later_history_replaces_an_earlier_manifests_wherever_the_local_log_begins() {
    let named: &[Uploads] = &[(2, FIRST, &[0, 10, 20, 30])];
    for log in [CUT, UNKNOWN] {
        // A successor of the winner has uploaded the winner's records.
        let unnamed: &[Uploads] = &[(2, FIRST, &[30, 50]), (4, log, &[15, 25, 40])];
        // A segment with epochs is not cut where the local log begins.
        let either = |whole, cut| if log == CUT { whole } else { cut };
        for (start, served) in [
            (12, "0-10@2 10-15@2"),
            (20, either("0-10@2 10-15@2 15-25@4", "0-10@2 10-15@2 15-20@4")),
            (30, either("0-10@2 10-15@2 15-25@4 25-40@4", "0-10@2 10-15@2 15-25@4 25-30@4")),
            (40, "0-10@2 10-15@2 15-25@4 25-40@4"),
        ] {
            assert_eq!(shown(&claimed(named, unnamed, CUT, start)), (served.into(), 2));
        }
        assert_eq!(restored(named, unnamed), ("0-10@2 10-15@2 15-25@4 25-40@4".into(), 2));
    }
    let adopted = claimed(named, &[(4, CUT, &[15, 40])], CUT, 40);
    assert_eq!(adopted.epochs, epochs(CUT, 0..40));
}

#[test]
fn replaced_records_do_not_stand_in_for_lost_ones() {
    let named: &[Uploads] = &[(2, FIRST, &[0, 10])];
    let unnamed: &[Uploads] = &[(2, FIRST, &[10, 50]), (3, CUT, &[15, 25]), (3, CUT, &[35, 40])];
    assert_eq!(shown(&claimed(named, unnamed, CUT, 40)).0, "0-10@2 10-15@2 15-25@3 35-40@3");
    assert_eq!(restored(named, unnamed).0, "0-10@2 10-15@2 15-25@3");
}

#[test]
fn earlier_uploads_continue_a_later_leaders_partial_upload_of_the_same_records() {
    let (first, rest): (Uploads, Uploads) = ((2, FIRST, &[0, 10]), (2, FIRST, &[10, 20, 30, 40]));
    let again: Uploads = (4, FIRST, &[10, 25]);
    let served = "0-10@2 10-20@4 20-30@2 30-40@2";
    // The first local record is that of a leader which has uploaded nothing.
    let log: Log = &[(2, 0), (5, 40)];
    assert_eq!(shown(&claimed(&[first], &[rest, again], log, 40)), (served.into(), 0));
    assert_eq!(shown(&claimed(&[first, again], &[rest], log, 40)), (served.into(), 1));
    assert_eq!(restored(&[first], &[rest, again]), (served.into(), 0));
    assert_eq!(restored(&[first, again], &[rest]).0, "0-10@2 10-25@4", "it may have cut the log");
    let unproven = claimed(&[first], &[rest, (4, UNKNOWN, &[10, 25])], log, 40);
    assert_eq!(shown(&unproven).0, "0-10@2 10-25@4");
}

#[test]
fn the_local_log_outranks_an_election_that_was_undone() {
    let unnamed: &[Uploads] = &[(2, FIRST, &[20, 30]), (3, CUT, &[15, 45]), (4, FIRST, &[30, 40])];
    for unnamed in [unnamed, &unnamed[..2]] {
        let adopted = claimed(&[(2, FIRST, &[0, 20])], unnamed, FIRST, 30);
        assert_eq!(shown(&adopted), ("0-20@2 20-30@2".into(), 0));
    }
    let adopted = claimed(&[(2, FIRST, &[0, 30])], &[(3, UNKNOWN, &[15, 25, 40])], FIRST, 40);
    assert_eq!(shown(&adopted), ("0-30@2".into(), 0));
}

#[test]
fn failed_uploads_and_an_operators_choice_leave_a_manifest_as_it_is() {
    let (mut current, failed) = (manifest(&[(3, CUT, &[0, 20])]), (2, FIRST, &[10, 30][..]));
    assert!(!current.adoption_of_all(&survey(&[failed, (3, CUT, &[0, 20])])).changes(&current));
    current.writer = NO_WRITER;
    assert!(!current.adoption_of_all(&survey(&[(7, &[(7, 0)], &[5, 20])])).changes(&current));
}
