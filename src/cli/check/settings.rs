//! Reads a node's settings as `serve` does, for `check` and `tune`.

use std::path::{Path, PathBuf};

use clap::Args;

use super::Finding;
use crate::cli::serve::memory::{self, MemoryLack};
use crate::cli::serve::{self, ServeArgs, ServeError, Start};
use crate::cli::{CliError, units};
use crate::config::ThreadSettings;
use crate::runtime::{Drivers, Refusal, ThreadPlacement};

const PACKAGE_SETTINGS: &str = "etc/millstream/server.properties";
/// The packages' service passes this as `--default`.
const PACKAGE_DEFAULT: &str = "log.dirs=/var/lib/millstream";
/// Kafka's default size of socket buffers, with which the broker lets the kernel choose.
const BUFFER_BYTES_DEFAULT: u32 = 102_400;

// The options that name a node's settings. A doc comment would become the help of the command.
#[derive(Clone, Debug, Args)]
pub(crate) struct NodeSettingsArgs {
    /// The node's file of settings, as for `serve`
    #[arg(long, short, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// A setting that wins over the file; may be given several times
    #[arg(long, short, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// A setting that the file and --set win over; may be given several times
    #[arg(long, value_name = "NAME=VALUE")]
    default: Vec<String>,
    /// A data directory, in place of log.dirs; it does not have to exist yet, and may be given
    /// several times [default: millstream-data]
    #[arg(long, short, value_name = "DIR")]
    data: Vec<PathBuf>,
    /// Work on a copy of /sys, /proc, /run and /etc in this directory; for tests
    #[arg(long, hide = true, value_name = "DIR", default_value = "/")]
    root: PathBuf,
}

/// The demands of a node's settings on its machine.
pub(crate) struct NodeNeeds {
    /// Absolute paths of the log directories, followed by a separate `metadata.log.dir`.
    pub(crate) directories: Vec<PathBuf>,
    pub(super) log_directory_count: usize,
    pub(super) cores: u16,
    memory_bytes: u64,
    memory_lack: Option<MemoryLack>,
    threads: ThreadSettings,
    pub(crate) sockets: Vec<SocketNeed>,
}

/// A setting that the kernel silently lowers to the value of a sysctl in `net.core`.
pub(crate) struct SocketNeed {
    pub(crate) setting: &'static str,
    pub(super) sysctl: &'static str,
    pub(crate) value: u32,
}

impl NodeSettingsArgs {
    pub(crate) fn root(&self) -> Result<PathBuf, CliError> {
        self.root.canonicalize().map_err(|error| CliError::io(self.root.display(), &error))
    }

    /// Returns the packages' settings file if it exists and the options name no other node.
    pub(crate) fn unnamed_package_file(&self) -> Option<PathBuf> {
        let is_named = self.config.is_some() || !self.data.is_empty();
        // An ordinary user may be unable to look into the file's directory.
        Some(self.package_file()).filter(|file| !is_named && file.try_exists().unwrap_or(true))
    }

    fn package_file(&self) -> PathBuf {
        self.root.join(PACKAGE_SETTINGS)
    }

    /// Resolves the settings, and prints the warnings that a start would print.
    pub(crate) fn resolve(&self) -> Result<NodeNeeds, CliError> {
        let start = self.start().map_err(|error| match &error {
            ServeError::File(_, cause) if cause.kind() == std::io::ErrorKind::PermissionDenied => {
                failure!("{error}: run this as the node's user, or use --data DIR instead")
            }
            _ => error.into(),
        })?;
        start.notices.iter().for_each(|notice| eprintln!("millstream: {notice}"));
        let (settings, network) = (&start.settings, &start.settings.network);
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let mut directories: Vec<PathBuf> = match self.data.is_empty() {
            true => settings.log_directories.iter().map(|it| absolute(it.as_ref())).collect(),
            false => self.data.iter().map(|it| absolute(it)).collect(),
        };
        let log_directory_count = directories.len();
        let for_metadata = settings.metadata_log_directory().map(|it| absolute(it.as_ref()));
        directories.extend(for_metadata.filter(|it| !directories.contains(it)));
        let chosen = |bytes: Option<u32>| bytes.filter(|it| *it != BUFFER_BYTES_DEFAULT);
        let sockets = [
            ("socket.listen.backlog.size", "somaxconn", Some(network.backlog)),
            ("socket.send.buffer.bytes", "wmem_max", chosen(network.send_buffer_bytes)),
            ("socket.receive.buffer.bytes", "rmem_max", chosen(network.receive_buffer_bytes)),
        ];
        let sockets = sockets.into_iter().filter_map(|(setting, sysctl, value)| {
            value.map(|value| SocketNeed { setting, sysctl, value })
        });
        Ok(NodeNeeds {
            directories,
            log_directory_count,
            cores: start.cores,
            threads: settings.threads.clone(),
            memory_bytes: settings.storage.memory_bytes as u64,
            memory_lack: memory::lack(&start),
            sockets: sockets.collect(),
        })
    }

    fn start(&self) -> Result<Start, ServeError> {
        let mut args = ServeArgs::default();
        (args.config, args.set) = (self.config.clone(), self.set.clone());
        args.default.clone_from(&self.default);
        let file = self.config.as_ref().and_then(|it| it.canonicalize().ok());
        if file.is_some() && file == self.package_file().canonicalize().ok() {
            args.default.insert(0, PACKAGE_DEFAULT.to_owned());
        }
        Start::resolve(&args).or_else(|error| {
            // The file of a new node may be complete only with an option of its first start.
            args.cluster = true;
            let is_request = matches!(error, ServeError::Request(_));
            let mut start = Start::resolve(&args).ok().filter(|_| is_request).ok_or(error)?;
            start.notices.push("this node's first start needs --cluster or --join".to_owned());
            Ok(start)
        })
    }
}

impl NodeNeeds {
    /// Compares the cores and memory of the settings with those that this process may use.
    pub(super) fn finding(&self) -> Finding {
        let processors = serve::cores();
        let cores = units::count(self.cores.into(), "core");
        let found = format!("{cores}, memory.bytes of {}", units::bytes(self.memory_bytes));
        if let Err(problem) = ThreadPlacement::check(&self.threads) {
            Finding::bad("settings", problem, "correct that setting")
        } else if let Err(error) =
            Drivers::new(self.threads.driver, self.cores.into(), 0).open::<()>()
        {
            let found = format!("io.driver cannot be used: {}", Refusal::of(&error).cause);
            Finding::bad("settings", found, "set io.driver=auto")
        } else if let Some(MemoryLack { problem, cure }) = &self.memory_lack {
            Finding::bad("settings", problem.clone(), cure.clone())
        } else if self.cores > processors && self.threads.shard_cpus.is_empty() {
            let found = format!("{found}, but this process may use {processors} processors");
            Finding::slow("settings", found, format!("set cores={processors} or less"))
        } else {
            Finding::good("settings", found)
        }
    }
}
