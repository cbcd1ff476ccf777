//! Takeovers of Kafka's directories that need root to be set up.

use std::fs;
use std::path::Path;
use std::process::Command;

use millstream_testing::broker::{Broker, serve_command, text};
use millstream_testing::command::millstream;
use millstream_testing::ports::free_address;

use crate::Scratch;
use crate::mount::{self, Mount, run};

const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/imported");
const OPTIONS: [&str; 2] = ["--config", "node.properties"];

fn shell(folder: &Path, line: &str) -> Result<String, String> {
    run(Command::new("sh").args(["-c", line]).current_dir(folder))
}

fn serve(folder: &Path) -> Result<Broker, String> {
    let started = Broker::launch(serve_command(None, &OPTIONS).current_dir(folder), None)?;
    started.greeted().map_err(|ended| ended.errors)
}

fn assert_refused(folder: &Path, words: &str) {
    let errors = serve(folder).err().expect("the start is refused");
    assert!(errors.contains(words) && errors.contains("Nothing was changed"), "{errors}");
}

pub fn kafka_is_not_locked_out(scratch: &Scratch) -> Result<String, String> {
    mount::separate()?;
    let folder = &scratch.path("node");
    let disk = Mount::in_memory("tmpfs", folder)?;
    shell(folder, &format!("tar -S -xzf '{KEPT}/kafka-4.3.1/clean.tar.gz'"))?;
    let (own, controller) = (free_address(), free_address());
    let settings = format!(
        "{}listeners=PLAINTEXT://{own},CONTROLLER://{controller}\n\
         controller.quorum.voters=7@{controller}\nadmin.listen=\ncores=1\n",
        fs::read_to_string(Path::new(KEPT).join(OPTIONS[1])).map_err(text)?
    );
    fs::write(folder.join(OPTIONS[1]), settings).map_err(text)?;
    let of_root = || shell(folder, "find a b meta -user 0");

    shell(folder, "chown -R 4711:4711 a b meta")?;
    assert_refused(folder, "user 4711 owns a");
    assert_eq!(of_root()?, "");
    shell(folder, "chown -R 0:0 . && mount -o remount,size=6m \"$PWD\"")?;
    assert_refused(folder, "the write-ahead logs need");
    shell(folder, "mount -o remount,size=256m \"$PWD\" && mount --bind -o ro a/exact-0 a/exact-0")?;
    assert_refused(folder, "exact-0 cannot be written");
    shell(folder, "umount a/exact-0")?;

    // A node that already runs as root keeps running, but Kafka's user must get the files back.
    serve(folder)?.stop()?;
    shell(folder, "chown 4711:4711 */meta.properties")?;
    serve(folder)?.stop()?;
    let export = || run(millstream(&["migrate", "export"]).args(OPTIONS).current_dir(folder));
    for cure in export().expect_err("root has files").split('`').skip(1).step_by(2) {
        shell(folder, cure)?;
    }
    assert_refused(folder, "user 4711 owns a");
    // The directories themselves may be mount points of root.
    shell(folder, "chown 0 a b meta && rm a/.lock")?;
    export()?;
    shell(folder, "chown 4711 a b meta")?;
    assert_eq!(of_root()?, "");
    disk.unmount()?;
    Ok("4 starts and an export refused".to_owned())
}
