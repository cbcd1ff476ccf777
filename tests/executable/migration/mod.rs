//! Imports and exports of the directories that real Kafka wrote (`tests/imported`).

mod conditions;
mod metadata_log;
mod opening;
mod power_cuts;
mod refusals;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use millstream_testing::broker::{Broker, Ended, serve_command};
use millstream_testing::command::{binary, finish, millstream};
use millstream_testing::folder::{Folder, content};
use millstream_testing::ports::free_address;

const KEPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/imported");
const NEWEST: &str = "4.3.1";
const RELEASES: [&str; 2] = ["3.7.2", NEWEST];
const STATES: [&str; 2] = ["clean", "killed"];
const SETTINGS: &str = "node.properties";

/// The unpacked directories of a Kafka node, with its file of settings.
struct Sample {
    folder: Folder,
    /// What `found` printed while Kafka served the node.
    expected: String,
}

impl Sample {
    fn unpack(release: &str, state: &str) -> Self {
        let (folder, kept) = (Folder::on_disk(), format!("{KEPT}/kafka-{release}/{state}"));
        let mut tar = Command::new("tar");
        tar.args(["-S", "-xzf", &format!("{kept}.tar.gz")]).current_dir(folder.path());
        assert!(finish(tar, b"").status.success());
        let (own, controller) = (free_address(), free_address());
        let settings = fs::read_to_string(Path::new(KEPT).join(SETTINGS)).unwrap();
        let addresses = format!(
            "listeners=PLAINTEXT://{own},CONTROLLER://{controller}\n\
             controller.quorum.voters=7@{controller}\nadmin.listen=\ncores=2\n"
        );
        folder.write(SETTINGS, &(settings + &addresses));
        Self { folder, expected: fs::read_to_string(format!("{kept}.txt")).unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Appends to the file of settings, in which the last value counts.
    fn set(&self, line: &str) {
        self.folder.write(SETTINGS, &format!("{}{line}\n", self.folder.read(SETTINGS)));
    }

    fn partition(&self, name: &str) -> PathBuf {
        let places = ["a", "b"].map(|home| self.path(home).join(name));
        places.into_iter().find(|path| path.exists()).unwrap()
    }

    /// The files of a partition that have this extension, oldest first.
    fn files(&self, partition: &str, extension: &str) -> Vec<PathBuf> {
        let all = content(&self.partition(partition)).into_iter().map(|(path, _)| path);
        all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect()
    }

    /// All files but the locks.
    fn content(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let mut all = content(self.folder.path());
        all.retain(|(path, _)| !path.ends_with(".lock"));
        all
    }

    fn try_serve(&self) -> Result<Broker, Ended> {
        let mut command = serve_command(None, &["--config", SETTINGS]);
        Broker::launch(command.current_dir(self.folder.path()), None).unwrap().greeted()
    }

    fn serve(&self) -> Broker {
        self.try_serve().unwrap_or_else(|ended| panic!("{ended:?}"))
    }

    /// The message of a start that has to fail without changing a file.
    fn refusal(&self) -> String {
        let before = self.content();
        let Err(Ended { code, errors, .. }) = self.try_serve() else { panic!("the node serves") };
        assert_eq!(code, Some(1), "{errors}");
        assert!(self.content() == before, "files have changed: {errors}");
        errors
    }

    /// Runs `migrate ACTION` on the stopped node. Returns the exit code and all output.
    fn migrate(&self, action: &str) -> (i32, String) {
        let mut command = millstream(&["migrate", action, "--config", SETTINGS]);
        command.current_dir(self.folder.path());
        let Output { status, stdout, stderr } = finish(command, b"");
        (status.code().unwrap(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    fn assert_serves_all(&self, broker: &Broker) {
        assert_eq!(found(broker), self.expected, "{}", broker.last_words());
    }
}

fn printed(command: Command, input: &[u8]) -> String {
    let Output { status, stdout, stderr } = finish(command, input);
    assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
    String::from_utf8(stdout).unwrap()
}

fn found(broker: &Broker) -> String {
    let mut command = Command::new(Path::new(KEPT).join("found"));
    command.arg(binary()).arg(broker.address.to_string());
    printed(command, b"")
}

fn run(broker: &Broker, arguments: &[&str], input: &[u8]) -> String {
    let mut command = millstream(arguments);
    command.args(["--bootstrap", &broker.address.to_string()]);
    printed(command, input)
}

/// The commands that a report quotes.
fn commands(report: &str) -> Vec<&str> {
    report.split('`').skip(1).step_by(2).collect()
}

fn change(path: &Path, edit: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    edit(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn base_offset(segment: &Path) -> i64 {
    segment.file_stem().unwrap().to_str().unwrap().parse().unwrap()
}
