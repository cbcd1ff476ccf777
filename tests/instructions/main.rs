//! Counts the instructions that a shard executes per request, without I/O. Callgrind does the
//! counting, so other load on the machine does not matter: the same code gives the same counts.
//! They are compared with the baseline in `kept.json` to detect regressions.
//!
//! Everything else that could affect the counts is fixed: callgrind emulates its own CPU (with the
//! host's vector instructions, see [`comparable`]) and uses the same addresses each time, the
//! environment is empty, the program's path is relative, and hashes and the simulated world have
//! fixed seeds. Counts depend on the compiler, so its version is stored with them. The baseline is
//! that of the release build: `tests/run instructions`.

#[expect(dead_code, reason = "other tests need more of it")]
#[allow(unreachable_pub)]
#[path = "../library/shard/world.rs"]
mod world;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode};

use clap::Parser;
use millstream::acl::{AclEffect, AclOperation, AclPattern, AclResource};
use millstream::protocol::Array;
use millstream::protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use millstream::record::{BatchOptions, Header, SubjectIndex};
use serde::{Deserialize, Serialize};
use world::World;

const WARM_UP: usize = 2_000;
const REQUESTS: usize = 10_000;
/// Number of requests that arrive together, as from a pipelining client.
const TOGETHER: usize = 8;
/// Allowed growth of a case's count over the baseline.
const PERCENT_MAX: u64 = 3;
/// This case has no baseline: it is compared with `produce` of the same run.
const WITH_ACLS: &str = "produce-acls";
/// These cases have no baseline either: the first of a pair is compared with the second.
const WITH_SCHEMAS: [[&str; 2]; 2] = [["batch-validated", "batch"], ["guids-validated", "guids"]];
const SCHEMAS_PERCENT_MAX: u64 = 10;
const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/kept.json");

type Result<T> = std::result::Result<T, Box<dyn Error>>;
/// Instructions per request, by case name.
type Counts = BTreeMap<String, u64>;

/// The baseline.
#[derive(Serialize, Deserialize)]
struct Kept {
    /// The output of `rustc --version`.
    compiler: String,
    counts: Counts,
}

const CASES: [(&str, fn()); 8] = [
    ("produce", produce),
    (WITH_ACLS, produce_with_acls),
    ("produce-together", produce_together),
    (WITH_SCHEMAS[0][0], || produce_batches(validating(), &batch_with_ids())),
    (WITH_SCHEMAS[0][1], || produce_batches(World::new(), &batch_with_ids())),
    (WITH_SCHEMAS[1][0], || produce_batches(validating(), &batch_with_guids())),
    (WITH_SCHEMAS[1][1], || produce_batches(World::new(), &batch_with_guids())),
    ("fetch", fetch),
];

/// Counts the instructions that a shard takes for a request.
#[derive(Parser)]
struct Arguments {
    /// Keep what is counted, instead of holding it against what was kept.
    #[arg(long)]
    renew: bool,
    /// Run one case, which is what callgrind does.
    #[arg(long, hide = true)]
    case: Option<String>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match arguments.case {
        Some(name) => run_case(&name),
        None if arguments.renew => renew(),
        None => check(),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("instructions: {error}");
            ExitCode::FAILURE
        }
    }
}

/// A produce of 1 KiB with its own commit.
fn produce() {
    let produce = world::produce();
    let mut world = World::new();
    (0..WARM_UP).for_each(|_| world.request(&produce));
    counted(&mut world, &[produce], REQUESTS);
}

/// [`produce`] with 10,000 ACLs: literal and prefixed ones, and a third of them on its topic.
fn produce_with_acls() {
    let mut world = World::with(&[
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found=true",
    ]);
    let names: Vec<_> = (1..10_000).map(|it| (format!("on{it}"), format!("User:{it}"))).collect();
    let grant = |resource_name, pattern: AclPattern, principal| AclCreation {
        resource_type: AclResource::Topic.code(),
        resource_name,
        resource_pattern_type: pattern.code(),
        principal,
        host: "*",
        operation: AclOperation::Write.code(),
        permission_type: AclEffect::Allow.code(),
    };
    let others = names.iter().enumerate().map(|(index, (name, user))| match index % 3 {
        0 => grant(world::TOPIC, AclPattern::Literal, user),
        1 => grant(name, AclPattern::Literal, user),
        _ => grant(name, AclPattern::Prefixed, user),
    });
    let all: Vec<_> = others.chain([grant("o", AclPattern::Prefixed, "User:ANONYMOUS")]).collect();
    for some in all.chunks(1000) {
        world.request(&world::frame(3, &CreateAclsRequest { creations: Array::new(some) }));
    }
    let produce = world::produce();
    // The ACLs are written to a snapshot once, when the write-ahead log moves on to its next file.
    (0..WARM_UP + REQUESTS).for_each(|_| world.request(&produce));
    counted(&mut world, &[produce], REQUESTS);
    assert_eq!(world.shard().image().carried.acls().iter().count(), all.len());
    assert_eq!(world.shard().metrics().errors().count(), 0, "no produce is denied");
}

/// A produce of 150 records of 100 bytes, which fill a producer's default batch of 16 KiB.
fn batch_with_ids() -> Vec<u8> {
    let value = [&[0, 0, 0, 0, 9][..], &[7; 95]].concat();
    world::produce_values(BatchOptions::default(), &value, 150)
}

/// Fewer records fill the batch if each has its schema's GUID in a header.
fn batch_with_guids() -> Vec<u8> {
    let header = Header { key: b"__value_schema_id", value: Some(&[1; 17]) };
    world::produce_with_headers(BatchOptions::default(), &[7; 95], &[header], 116)
}

fn produce_batches(mut world: World, produce: &[u8]) {
    (0..WARM_UP).for_each(|_| world.request(produce));
    counted(&mut world, &[produce.to_vec()], REQUESTS);
    assert_eq!(world.shard().metrics().errors().count(), 0, "no produce is refused");
}

/// A shard that validates schema ids, beside 10,000 other subjects.
fn validating() -> World {
    let (mut subjects, versions) = (SubjectIndex::default(), [3, 9, 12].map(|id| (id, [1; 16])));
    for topic in (0..10_000).map(|it| format!("on{it}")).chain([world::TOPIC.to_owned()]) {
        subjects.set(format!("{topic}-value").into(), &versions);
    }
    World::validating(subjects)
}

/// Produces of 1 KiB, several of which share a commit.
fn produce_together() {
    let together = world::produce().repeat(TOGETHER);
    let mut world = World::new();
    (0..WARM_UP / TOGETHER).for_each(|_| world.request(&together));
    counted(&mut world, &[together], REQUESTS / TOGETHER);
}

/// A fetch of 1 KiB of recently produced data.
fn fetch() {
    let produce = world::produce();
    let mut world = World::new();
    (0..WARM_UP).for_each(|_| world.request(&produce));
    let fetches: Vec<Vec<u8>> = (0..WARM_UP as i64).map(world::fetch).collect();
    fetches.iter().for_each(|fetch| world.request(fetch));
    let before = world.sent_bytes;
    counted(&mut world, &fetches, REQUESTS);
    assert!(world.sent_bytes - before > (REQUESTS * 1024) as u64, "every fetch brings its record");
}

/// Callgrind counts between this function's entry and exit, and finds it by name. It must not
/// contain a closure, whose name would match too and stop the counting.
#[inline(never)]
fn counted(world: &mut World, requests: &[Vec<u8>], times: usize) {
    for request in requests.iter().cycle().take(times) {
        world.request(request);
    }
}

fn run_case(name: &str) -> Result<()> {
    let case = CASES.iter().find(|(known, _)| *known == name).ok_or("no such case")?;
    case.1();
    Ok(())
}

/// Checks that callgrind's CPU matches the baseline's. It has AVX2 only if the real CPU does, and
/// libc and other libraries select their code accordingly.
fn comparable() -> Result<()> {
    if cfg!(debug_assertions) {
        return Err("figures are of the release build".into());
    }
    let processor = fs::read_to_string("/proc/cpuinfo")?;
    let has_it = processor.split_whitespace().any(|flag| flag == "avx2");
    has_it.then_some(()).ok_or_else(|| "figures are of x86-64 processors with AVX2".into())
}

fn count() -> Result<Counts> {
    comparable()?;
    let this = std::env::current_exe()?;
    let directory = this.parent().ok_or("a program is in a directory")?;
    let name = this.file_name().ok_or("a program has a name")?;
    let program = Path::new(".").join(name);
    // Without an environment, the search would cover only the system's directories.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|it| it.join("valgrind"));
    let valgrind = candidates.find(|it| it.is_file()).ok_or("valgrind is not installed")?;
    let count = |(name, _): &(&str, fn())| {
        let output = Command::new(&valgrind)
            .args(["--tool=callgrind", "--toggle-collect=*instructions*counted*"])
            .arg(format!("--callgrind-out-file=instructions.{name}.out"))
            .arg(&program)
            .args(["--case", name])
            .current_dir(directory)
            .env_clear()
            .output()
            .map_err(|error| format!("valgrind: {error}"))?;
        let said = String::from_utf8_lossy(&output.stderr);
        let total = said.lines().find_map(|line| line.split_once("Collected : "));
        let total: u64 = total.and_then(|(_, total)| total.trim().parse().ok()).unwrap_or(0);
        if total == 0 || !output.status.success() {
            return Err(format!("{name}: nothing was counted\n{said}").into());
        }
        Ok(((*name).to_owned(), total / REQUESTS as u64))
    };
    CASES.iter().map(count).collect()
}

fn kept() -> Result<Kept> {
    Ok(serde_json::from_str(&fs::read_to_string(KEPT)?)?)
}

fn compiler() -> Result<String> {
    let output = Command::new("rustc").arg("--version").output()?;
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}

fn check() -> Result<()> {
    let (kept, mut counts, compiler) = (kept()?, count()?, compiler()?);
    let with_acls = counts.remove(WITH_ACLS).ok_or("every case is counted")?;
    let pairs = WITH_SCHEMAS.map(|pair| (pair[0], pair.map(|name| counts.remove(name))));
    let (text, grew) = compare(&kept.counts, &counts);
    print!("{text}");
    println!("{WITH_ACLS}: {with_acls}");
    for (name, pair) in pairs {
        let [Some(validated), Some(plain)] = pair else {
            return Err("every case is counted".into());
        };
        let percent = (validated as f64 / plain as f64 - 1.0) * 100.0;
        println!("{name}: {validated}, without validation {plain}, {percent:+.1} %");
        if validated * 100 > plain * (100 + SCHEMAS_PERCENT_MAX) {
            return Err(
                format!("schema ids cost a produce more than {SCHEMAS_PERCENT_MAX} %").into()
            );
        }
    }
    if with_acls * 100 > counts["produce"] * (100 + PERCENT_MAX) {
        return Err(format!("ACLs cost a produce more than {PERCENT_MAX} %").into());
    }
    if compiler != kept.compiler {
        let kept = kept.compiler;
        return Err(
            format!("the counts of {kept} are kept, and this is {compiler}: use --renew").into()
        );
    }
    if grew {
        let profiles = std::env::current_exe()?.with_file_name("instructions.CASE.out");
        let profiles = profiles.display();
        return Err(format!("more than before: `callgrind_annotate {profiles}` says where").into());
    }
    Ok(())
}

/// Returns a report line for each case, and whether any case is new or has grown too much.
fn compare(kept: &Counts, counts: &Counts) -> (String, bool) {
    let (mut text, mut grew) = (String::new(), false);
    for (name, count) in counts {
        let before = kept.get(name).copied().unwrap_or(0);
        let percent = (*count as f64 / before as f64 - 1.0) * 100.0;
        grew |= count * 100 > before * (100 + PERCENT_MAX);
        let fell = count * 100 < before * (100 - PERCENT_MAX);
        let renew = if fell { "; keep that: --renew" } else { "" };
        let _ = writeln!(text, "{name}: {count}, kept {before}, {percent:+.1} %{renew}");
    }
    (text, grew)
}

/// Stores the current counts as the baseline.
fn renew() -> Result<()> {
    let mut kept = Kept { compiler: compiler()?, counts: count()? };
    kept.counts.retain(|name, _| {
        name != WITH_ACLS && !WITH_SCHEMAS.as_flattened().contains(&name.as_str())
    });
    let text = serde_json::to_string_pretty(&kept)? + "\n";
    print!("{text}");
    Ok(fs::write(Path::new(KEPT), text)?)
}
