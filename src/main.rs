//! The `millstream` binary.

use millstream::runtime::HugePages;
use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: HugePages<MiMalloc> = HugePages(MiMalloc);

fn main() {
    millstream::cli::run()
}
