//! Runs the simulator: many seeds, a single seed, or a search for a planted bug.
//!
//! ```text
//! tests/simulate --seeds 1000 [--from 5000]     many seeds; a failing one is shrunk
//! tests/simulate --seed 7 [--faults 3,9]        one seed, with only these of its faults
//! tests/simulate --seeds 1000 --no-shrink       only lists the failing seeds
//! tests/simulate --seeds 1000 --share           only those of them with share groups
//! tests/simulate --seeds 1000 --disks           only those of them with several disks
//! tests/simulate --from 2000001 --tiered        only clusters with tiered storage
//! tests/simulate --seed 2000007 [--messages]    a cluster's story, with requests and responses
//! tests/simulate --planted NAME|cluster|all     runs until a property catches the bug
//! tests/simulate --planted security             the same for the bugs of secured runs
//! tests/simulate --planted share                the same for the bugs of share groups
//! tests/simulate --ci                           the checks that every change must pass
//! ```
//!
//! `tests/simulate` stands for `cargo test --release --all-features --test simulation --`.

mod corpus;
mod planted;
mod run;
mod seeds;
mod shrink;

use std::process::ExitCode;

use millstream_sim::{Narrator, has_several_disks, has_share_groups, is_tiered};
use run::{Arguments, Case};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    run::quiet_panics();
    let arguments = Arguments::of_process();
    let passed = if arguments.has("--ci") {
        seeds::ci()
    } else if let Some(name) = arguments.text("--planted").filter(|_| !arguments.has("--seed")) {
        planted::run(name, arguments.number("--seeds").unwrap_or(planted::SEEDS_MAX))
    } else if let Some(seed) = arguments.number("--seed") {
        one(seed, &arguments)
    } else {
        let from = arguments.number("--from").unwrap_or(1);
        let count = arguments.number("--seeds").unwrap_or(200);
        let is_wanted = |seed: &u64| {
            (!arguments.has("--share") || has_share_groups(*seed))
                && (!arguments.has("--disks") || has_several_disks(*seed))
                && (!arguments.has("--tiered") || is_tiered(*seed))
        };
        let all: Vec<u64> = (from..from + count).filter(is_wanted).collect();
        let (passed, total) = seeds::run(&all, !arguments.has("--no-shrink"));
        seeds::print(&total);
        passed
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn one(seed: u64, arguments: &Arguments) -> bool {
    let faults = arguments.text("--faults").map(|list| {
        list.split(',').filter(|part| !part.is_empty()).map(|part| part.parse().expect("a number"))
    });
    let bug = arguments.text("--planted").map(|name| planted::named(name).expect("a known bug"));
    let case = Case { seed, faults: faults.map(Iterator::collect), bug };
    let write = &mut |line| println!("{line}");
    match case.narrate(Some(Narrator { write, tells_messages: arguments.has("--messages") })) {
        Ok(report) => {
            println!("seed {seed}: {report:?}\n{}{:016x}", seeds::TRACE, report.trace);
            true
        }
        Err(violation) => {
            println!("seed {seed}: {violation}");
            false
        }
    }
}
