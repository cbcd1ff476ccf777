//! The `millstream` binary.

use millstream::runtime::HugePages;
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: HugePages<MiMalloc> = HugePages(MiMalloc);

fn main() -> std::process::ExitCode {
    millstream::cli::run()
}
