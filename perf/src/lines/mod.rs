//! `perf lines`: measures and judges the goals of `lines.toml`.

mod goals;
mod judge;
mod report;

use std::fs;
use std::path::PathBuf;

use clap::Args;

use self::goals::{Line, Pairing, RELEASED};
use self::judge::Outcomes;
use crate::file_system::JournaledFileSystem;
use crate::run::{Measured, RoundOptions, WarmUp, check_turns, take_rounds};
use crate::turn::{Contender, Generator};
use crate::workload::{self, Workload};
use crate::{Result, disk, kafka};

const WARM_UP_SECONDS: u64 = 2;

/// Measure the goals of perf/lines.toml, and print which of them are reached
#[derive(Debug, Args)]
pub(crate) struct LinesArgs {
    /// The names of the lines, or `processor` or `disk` for all with that limit [default: all]
    lines: Vec<String>,
    /// Only these peers take turns: `ours`, `released`, `kafka`, `limit`, or names of peers [default: all]
    #[arg(long, value_delimiter = ',')]
    peers: Vec<String>,
    /// Only these workloads of the lines take turns [default: all]
    #[arg(long, value_delimiter = ',')]
    workloads: Vec<String>,
    /// Leave out the turns that no goal needs, and that only fill the columns of Kafka and the bare writer
    #[arg(long)]
    goals_only: bool,
    /// An earlier binary of Millstream; the goals that compare with it are not measured without it
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    /// The least warm-up of Kafka, whose first seconds go into compiling itself
    #[arg(long, default_value_t = 20)]
    kafka_warm_up: u64,
    #[command(flatten)]
    options: RoundOptions,
}

/// # Errors
///
/// Fails if a line or binary does not exist, or a turn failed. A missed goal is not an error.
pub(crate) fn run(args: &LinesArgs) -> Result<()> {
    let lines = goals::select(&args.lines)?;
    let pairings = pairings(args, &lines)?;
    let file_systems = args.options.prepare_file_systems()?;
    let (mut all, mut skipped) = (Vec::new(), Outcomes::new());
    for file_system in &file_systems {
        all.extend(plan(args, &pairings, *file_system, &mut skipped)?);
    }
    take_rounds(
        &mut all,
        &args.options,
        WarmUp { usual: WARM_UP_SECONDS, kafka_min: args.kafka_warm_up },
    )?;
    let mut reports = Vec::new();
    for file_system in file_systems {
        let mut outcomes = skipped.clone();
        for measured in all.iter().filter(|it| it.file_system == file_system) {
            add_outcomes(&mut outcomes, measured);
        }
        let title = file_system.map_or("line".to_owned(), |it| format!("line, {}", it.name()));
        reports.push(report::report(&title, &lines, &outcomes));
    }
    let text = reports.join("\n");
    print!("{text}");
    if let Some(directory) = &args.options.results {
        let command = std::env::args().skip(1).collect::<Vec<_>>().join(" ");
        fs::create_dir_all(directory)?;
        let path = directory.join("lines.md");
        let earlier =
            fs::read_to_string(&path).ok().filter(|_| args.options.resume).unwrap_or_default();
        let commands: String =
            earlier.split_inclusive('\n').take_while(|line| *line != "\n").collect();
        fs::write(path, format!("{commands}    perf {command}\n\n{text}"))?;
    }
    check_turns(&all)
}

/// The pairings of the report, each with whether the command line lets it take turns.
fn pairings(args: &LinesArgs, lines: &[Line]) -> Result<Vec<(Pairing, bool)>> {
    let needed = goals::readings(lines).into_iter().map(|it| (it.of, true));
    let shown = lines.iter().flat_map(Line::shown).map(|it| (it, !args.goals_only));
    let mut all: Vec<(Pairing, bool)> = Vec::new();
    for (pairing, is_wanted) in needed.chain(shown) {
        let has_peer = args.peers.is_empty() || args.peers.iter().any(|it| pairing.has_peer(it));
        let has_workload = args.workloads.is_empty() || args.workloads.contains(&pairing.workload);
        if all.iter().all(|(known, _)| *known != pairing) {
            all.push((pairing, is_wanted && has_peer && has_workload));
        }
    }
    let peer = args.peers.iter().find(|name| all.iter().all(|(it, _)| !it.has_peer(name)));
    let workload =
        args.workloads.iter().find(|name| all.iter().all(|(it, _)| it.workload != **name));
    if let Some(unused) = peer.or(workload) {
        return Err(format!("these lines do not use {unused}").into());
    }
    if args.options.resume {
        // A turn rewrites its workload's result files, which must keep the peers of other lines.
        let lines = goals::select(&[])?;
        let needed = goals::readings(&lines).into_iter().map(|it| it.of);
        for pairing in needed.chain(lines.iter().flat_map(Line::shown)) {
            let has_workload = all.iter().any(|(it, _)| it.workload == pairing.workload);
            let has_binary = args.released.is_some() || !pairing.peer.ends_with(RELEASED);
            if has_workload && has_binary && all.iter().all(|(it, _)| *it != pairing) {
                all.push((pairing, false));
            }
        }
    }
    put_builds_together(&mut all);
    Ok(all)
}

/// Moves the two builds of each peer next to each other, and otherwise keeps the order. A shared
/// host changes its speed within minutes, by more than two builds usually differ.
fn put_builds_together(all: &mut [(Pairing, bool)]) {
    let layout =
        |it: &Pairing| (it.workload.clone(), it.peer.trim_end_matches(RELEASED).to_owned());
    let order: Vec<_> = all.iter().map(|(it, _)| layout(it)).collect();
    all.sort_by_cached_key(|(it, _)| order.iter().position(|known| *known == layout(it)));
}

/// Groups the pairings by workload, so that compared peers run back to back. Pairings that cannot
/// run are added to `skipped`, with the reason.
fn plan(
    args: &LinesArgs,
    pairings: &[(Pairing, bool)],
    file_system: Option<JournaledFileSystem>,
    skipped: &mut Outcomes,
) -> Result<Vec<Measured>> {
    let mut all: Vec<Measured> = Vec::new();
    for (pairing, takes_turns) in pairings {
        let found = workload::find(&pairing.workload)?.pop();
        let workload = found.ok_or_else(|| format!("no workload {}", pairing.workload))?;
        let contender = find_contender(args, &pairing.peer)?;
        if let Some(reason) = obstacle(args, pairing, &workload) {
            eprintln!("{}, {}: not measured: {reason}", pairing.workload, pairing.peer);
            skipped.insert(pairing.clone(), Err(reason));
            continue;
        }
        let at = all.iter().position(|it| it.workload_name() == workload.name).unwrap_or(all.len());
        if at == all.len() {
            all.push(Measured::new(workload, file_system));
        }
        all[at].add_peer(&pairing.peer, contender, *takes_turns, &args.options)?;
    }
    Ok(all)
}

fn find_contender(args: &LinesArgs, peer: &str) -> Result<Contender> {
    let (name, binary) = peer
        .strip_suffix(RELEASED)
        .map_or((peer, &args.options.millstream), |name| (name, &args.released));
    Contender::find(name, binary.as_deref())
}

/// The reason why a pairing cannot be measured with these options on this machine.
fn obstacle(args: &LinesArgs, pairing: &Pairing, workload: &Workload) -> Option<String> {
    if pairing.peer.ends_with(RELEASED) && args.released.is_none() {
        return Some("needs --released".to_owned());
    }
    if args.options.generator == Generator::Kafka && kafka::parse_load(&workload.load).is_err() {
        return Some("Kafka's generator cannot make this load".to_owned());
    }
    workload.disk.map(|_| disk::check_available())?.err().map(|error| error.to_string())
}

/// One failed turn invalidates a pairing: the remaining rounds would flatter a broker that crashes.
fn add_outcomes(outcomes: &mut Outcomes, measured: &Measured) {
    for (peer, rounds, failures) in measured.outcomes() {
        let outcome = match failures.first() {
            Some(error) => Err(format!(
                "a turn of {peer} failed: {}",
                error.lines().next().unwrap_or_default()
            )),
            None => Ok(rounds.to_vec()),
        };
        let workload = measured.workload_name().to_owned();
        outcomes.insert(Pairing { workload, peer: peer.to_owned() }, outcome);
    }
}

#[cfg(test)]
mod tests {
    use clap::{Command, FromArgMatches as _};

    use super::*;

    fn pairings_of(words: &[&str]) -> Vec<(Pairing, bool)> {
        let matches = LinesArgs::augment_args(Command::new("lines")).get_matches_from(words);
        let args = LinesArgs::from_arg_matches(&matches).unwrap();
        pairings(&args, &goals::select(&args.lines).unwrap()).unwrap()
    }

    #[test]
    fn the_released_build_takes_its_turn_next_to_ours() {
        let all = pairings_of(&["lines", "processor", "no-regression"]);
        let stream = all.iter().filter(|(it, _)| it.workload == "stream");
        let peers: Vec<_> = stream.map(|(it, _)| it.peer.as_str()).collect();
        let place = |peer| peers.iter().position(|it| *it == peer).unwrap();
        let released = peers.iter().filter_map(|it| Some((*it, it.strip_suffix(RELEASED)?)));
        let distances: Vec<_> =
            released.map(|(it, ours)| place(it).abs_diff(place(ours))).collect();
        assert!(distances.len() > 1 && distances.iter().all(|it| *it == 1), "{peers:?}");
    }

    #[test]
    fn a_resumed_line_keeps_the_peers_of_other_lines_without_turns() {
        let all = pairings_of(&["lines", "no-regression", "--results", "r", "--resume"]);
        let kafka = Pairing { workload: "transactions".to_owned(), peer: "kafka".to_owned() };
        assert!(all.contains(&(kafka, false)));
        assert!(all.iter().all(|(it, _)| it.workload != "long-run"));
    }
}
