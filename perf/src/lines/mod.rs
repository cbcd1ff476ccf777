//! `perf lines`: measures and judges the goals of `lines.toml`.

mod goals;
mod judge;
mod report;

use std::fs;
use std::path::PathBuf;

use clap::Args;

use self::goals::{Pairing, RELEASED};
use self::judge::Outcomes;
use crate::file_system::JournaledFileSystem;
use crate::run::{Measured, RoundOptions, WarmUp, check_turns, take_rounds};
use crate::turn::{Contender, Generator};
use crate::workload::{self, Workload};
use crate::{Result, kafka, throttle};

/// Measure the goals of perf/lines.toml, and print which of them are reached
#[derive(Debug, Args)]
pub(crate) struct LinesArgs {
    /// The numbers of the lines [default: all]
    lines: Vec<u32>,
    /// An earlier binary of Millstream; the goals that compare with it are not measured without it
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    /// Judge this binary instead of the broker of this source
    #[arg(long, value_name = "PATH")]
    millstream: Option<PathBuf>,
    /// Seconds of the same load before the measured ones, for Millstream and the limits
    #[arg(long, default_value_t = 2)]
    warm_up: u64,
    /// The same for Kafka, whose first seconds go into compiling itself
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
    if let Some(path) = args.released.iter().chain(&args.millstream).find(|it| !it.is_file()) {
        return Err(format!("{}: there is no such file", path.display()).into());
    }
    let mut pairings: Vec<Pairing> = Vec::new();
    for reading in goals::readings(&lines) {
        if !pairings.contains(&reading.of) {
            pairings.push(reading.of);
        }
    }
    let file_systems = args.options.prepare_file_systems()?;
    let (mut all, mut skipped) = (Vec::new(), Outcomes::new());
    for file_system in &file_systems {
        all.extend(plan(args, &pairings, *file_system, &mut skipped)?);
    }
    take_rounds(
        &mut all,
        &args.options,
        WarmUp { kafka: args.kafka_warm_up, others: args.warm_up },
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
        fs::write(directory.join("lines.md"), format!("    perf {command}\n\n{text}"))?;
    }
    check_turns(&all)
}

/// Groups the pairings by workload, so that compared peers run back to back. Pairings that cannot
/// run are added to `skipped`, with the reason.
fn plan(
    args: &LinesArgs,
    pairings: &[Pairing],
    file_system: Option<JournaledFileSystem>,
    skipped: &mut Outcomes,
) -> Result<Vec<Measured>> {
    let mut all: Vec<Measured> = Vec::new();
    for pairing in pairings {
        let found = workload::find(&pairing.workload)?.pop();
        let workload = found.ok_or_else(|| format!("no workload {}", pairing.workload))?;
        let contender = find_contender(args, &pairing.peer)?;
        if let Some(reason) = obstacle(args, pairing, &workload, &contender) {
            eprintln!("{}, {}: not measured: {reason}", pairing.workload, pairing.peer);
            skipped.insert(pairing.clone(), Err(reason));
            continue;
        }
        let at = all.iter().position(|it| it.workload_name() == workload.name).unwrap_or(all.len());
        if at == all.len() {
            all.push(Measured::new(workload, file_system));
        }
        all[at].add_peer(&pairing.peer, contender);
    }
    Ok(all)
}

fn find_contender(args: &LinesArgs, peer: &str) -> Result<Contender> {
    let (name, binary) =
        peer.strip_suffix(RELEASED).map_or((peer, &args.millstream), |name| (name, &args.released));
    Ok(match Contender::find(name)? {
        Contender::Broker(peer) => Contender::Broker(peer.or_binary(binary.as_deref())),
        limit @ Contender::Limit(_) => limit,
    })
}

/// The reason why a pairing cannot be measured with these options on this machine.
fn obstacle(
    args: &LinesArgs,
    pairing: &Pairing,
    workload: &Workload,
    contender: &Contender,
) -> Option<String> {
    if pairing.peer.ends_with(RELEASED) && args.released.is_none() {
        return Some("needs --released".to_owned());
    }
    if args.options.generator == Generator::Kafka && kafka::parse_load(&workload.load).is_err() {
        return Some("Kafka's generator cannot make this load".to_owned());
    }
    contender.has_disks().then(throttle::check_available)?.err().map(|error| error.to_string())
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
