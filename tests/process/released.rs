//! Data directories from released brokers open without loss, after a clean stop and after kill -9.
//! `tests/released` has one directory per format version, created by `tests/released/make`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use millstream::formats::VERSION;

use crate::Scratch;
use crate::broker::{Broker, text};
use crate::mount::run;

/// The archives use a zstd window of up to 2^27 bytes.
const WINDOW_LOG: u32 = 27;
/// The long retention keeps the stored offsets from expiring, however old the archives are.
const SETTINGS: [&str; 2] = ["memory.bytes=67108864", "offsets.retention.minutes=2147483647"];

/// Unpacks the log directories of a broker.
fn unpack(packed: &Path, folder: &Path) -> Result<(), String> {
    std::fs::create_dir_all(folder).map_err(text)?;
    let mut bytes = zstd::Decoder::new(File::open(packed).map_err(text)?).map_err(text)?;
    bytes.window_log_max(WINDOW_LOG).map_err(text)?;
    let mut tar = Command::new("tar");
    let mut tar = tar.args(["-S", "-xf", "-"]).current_dir(folder).stdin(Stdio::piped()).spawn();
    let tar = tar.as_mut().map_err(|error| format!("tar: {error}"))?;
    let mut input = tar.stdin.take().expect("piped");
    std::io::copy(&mut bytes, &mut input).map_err(text)?;
    drop(input);
    let status = tar.wait().map_err(text)?;
    if status.success() { Ok(()) } else { Err(format!("tar ended with {status}")) }
}

fn found(kept: &Path, folder: &Path, broker: &Broker) -> Result<(), String> {
    let millstream = env!("CARGO_BIN_EXE_millstream");
    let address = broker.address.to_string();
    let mut look = Command::new(kept.join("found"));
    let found = run(look.args([millstream, &address]).current_dir(folder))?;
    let expected = std::fs::read_to_string(folder.join("expected")).map_err(text)?;
    if found == expected.trim() {
        return Ok(());
    }
    Err(format!("clients find\n{found}\ninstead of\n{expected}{}", broker.last_words()))
}

pub fn every_released_format_is_opened(scratch: &Scratch) -> Result<String, String> {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let mut starts = 0;
    for version in 1..=VERSION {
        for state in ["clean", "killed"].into_iter().chain((version >= 3).then_some("member")) {
            let format = kept.join(format!("format-{version}"));
            let folder = scratch.path(&format!("{version}-{state}"));
            unpack(&format.join(format!("{state}.tar.zst")), &folder)?;
            std::fs::copy(format.join("found.txt"), folder.join("expected")).map_err(text)?;
            let names = ["a", "b"].map(|name| folder.join(name).display().to_string());
            let (directories, log) = (PathBuf::from(names.join(",")), folder.join("broker.log"));
            // Start twice, to also open the files that this release has rewritten.
            for _ in 0..2 {
                let mut broker = Broker::spawn_as(&directories, 2, &log, |command| {
                    if state == "member" {
                        command.args(["--controller-listen", "127.0.0.1:0"]);
                    }
                    for setting in SETTINGS {
                        command.args(["--set", setting]);
                    }
                })?;
                broker.wait_until_serving()?;
                found(&kept, &folder, &broker)
                    .map_err(|why| format!("format {version}, {state}: {why}"))?;
                broker.stop()?;
                starts += 1;
            }
        }
    }
    Ok(format!("{starts} starts on data of {VERSION} format versions"))
}
