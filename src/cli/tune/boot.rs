//! The systemd unit that tunes the machine at each boot.
//!
//! The unit runs `tune` again instead of replaying its writes, because disks and interrupts get other
//! numbers after a reboot. It has the resolved settings as arguments, so root never reads the node's
//! file or its secrets at boot.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use super::files;
use crate::cli::CliError;
use crate::cli::check::{HostFacts, NodeNeeds, TuningArea};

const UNIT: &str = "etc/systemd/system/millstream-tune.service";
const LINK: &str = "etc/systemd/system/multi-user.target.wants/millstream-tune.service";
/// A unit that does not start with this line is the operator's, and is never changed.
const MARK: &str = "# Written by `millstream tune --execute`.";

pub(super) enum BootAction {
    None,
    /// The installed unit is up to date and enabled.
    Keep,
    Install(String),
    Remove,
    /// The unit cannot be installed, for this reason.
    Blocked(String),
}

impl BootAction {
    pub(super) fn for_tuning(
        root: &Path,
        (host, node): (&HostFacts, &NodeNeeds),
        skipped: &[TuningArea],
    ) -> Result<Self, CliError> {
        let program = env::current_exe().map_err(|it| CliError::io("/proc/self/exe", &it))?;
        let (wanted, installed) = (unit(&program, host, node, skipped), own_unit(root));
        Ok(if !root.join("run/systemd/system").exists() {
            Self::Blocked("systemd does not run here".to_owned())
        } else if installed.is_none() && root.join(UNIT).symlink_metadata().is_ok() {
            Self::Blocked(format!("/{UNIT} is masked, unreadable or not written by this command"))
        } else if let Some(path) = open_to_others(root, &program) {
            Self::Blocked(format!(
                "root would run {}, but other users can change {}: install the program in /usr/bin",
                program.display(),
                path.display()
            ))
        } else if installed.as_ref() == Some(&wanted) && root.join(LINK).exists() {
            Self::Keep
        } else {
            Self::Install(wanted)
        })
    }

    pub(super) fn for_undo(root: &Path) -> Self {
        own_unit(root).map_or(Self::None, |_| Self::Remove)
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Keep => "keep",
            Self::Install(_) => "install",
            Self::Remove => "remove",
            Self::Blocked(_) => "blocked",
        }
    }

    pub(super) fn description(&self) -> Option<String> {
        Some(match self {
            Self::None => return None,
            Self::Keep => format!("/{UNIT} tunes this machine at each boot"),
            Self::Install(_) => {
                format!("install and enable /{UNIT}, since a reboot resets all values")
            }
            Self::Remove => format!("remove /{UNIT}"),
            Self::Blocked(reason) => format!(
                "the tuning cannot be repeated at boot: {reason}; with --no-boot it lasts until the \
                 next boot"
            ),
        })
    }

    pub(super) fn writes(&self) -> bool {
        matches!(self, Self::Install(_) | Self::Remove)
    }

    pub(super) fn ensure_possible(&self, root: &Path) -> Result<(), CliError> {
        if let (Self::Blocked(_), Some(description)) = (self, self.description()) {
            bail!("nothing was changed: {description}");
        }
        let mut written = [UNIT, LINK].into_iter().filter(|_| self.writes());
        written.try_for_each(|path| files::ensure_writable(root, files::parent(&root.join(path))))
    }

    /// systemd reads the files at the next boot, so it needs no reload.
    pub(super) fn perform(&self, root: &Path) -> Result<(), CliError> {
        let (unit, link) = (root.join(UNIT), root.join(LINK));
        let done = match self {
            Self::Install(text) => {
                files::replace(&unit, text.as_bytes()).and_then(|()| enable(&link))
            }
            Self::Remove => files::remove(&link).and_then(|()| files::remove(&unit)),
            Self::None | Self::Keep | Self::Blocked(_) => Ok(()),
        };
        done.map_err(|error| CliError::io(unit.display(), &error))
    }
}

fn enable(link: &Path) -> io::Result<()> {
    files::create_parent(link)?;
    files::remove(link)?;
    symlink("../millstream-tune.service", link)?;
    files::sync_parent(link)
}

fn own_unit(root: &Path) -> Option<String> {
    fs::read_to_string(root.join(UNIT)).ok().filter(|text| text.starts_with(MARK))
}

/// Returns a part of the program's path that a user other than the owner of `root` can write to.
fn open_to_others(root: &Path, program: &Path) -> Option<PathBuf> {
    let owner = root.metadata().map_or((0, 0), |it| (it.uid(), it.gid()));
    let is_open = |it: fs::Metadata| {
        let others = if it.gid() == owner.1 { 0o002 } else { 0o022 };
        it.uid() != owner.0 || it.mode() & others != 0
    };
    let program = root.join(program.strip_prefix("/").unwrap_or(program));
    let mut parts = program.ancestors().take_while(|it| *it != root);
    parts.find(|it| it.metadata().is_ok_and(is_open)).map(Path::to_owned)
}

fn unit(program: &Path, host: &HostFacts, node: &NodeNeeds, skipped: &[TuningArea]) -> String {
    let mut command = format!("{} tune --execute --no-boot", quoted(program));
    // systemd expands variables in the arguments, but not in the program's path.
    let directories = node.directories.iter().map(|it| quoted(it).replace('$', "$$"));
    command.extend(directories.map(|it| format!(" --data {it}")));
    command.extend(node.sockets.iter().map(|it| format!(" --set {}={}", it.setting, it.value)));
    command.extend(skipped.iter().map(|it| format!(" --skip {}", it.name())));
    // `RequiresMountsFor` would leave the whole machine untuned when one disk is missing.
    let mounts: Vec<String> = host.mount_points().into_iter().map(mount_unit).collect();
    format!(
        "{MARK}
# `millstream tune --undo --execute` removes it.
[Unit]
Description=Kernel settings for Millstream
ConditionFileIsExecutable={}
Wants=network-online.target
After=network-online.target irqbalance.service tuned.service {}
Before=millstream.service

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec=60s
ExecStart={command}

[Install]
WantedBy=multi-user.target
",
        program.to_string_lossy().replace('%', "%%"),
        mounts.join(" "),
    )
}

/// Quotes a word of a command line as systemd.syntax(7) describes.
fn quoted(path: &Path) -> String {
    let escaped = path.as_os_str().as_encoded_bytes().iter().map(|&byte| match byte {
        b'%' => "%%".to_owned(),
        b'"' | b'\\' | ..b' ' | 0x7f.. => format!("\\x{byte:02x}"),
        _ => char::from(byte).to_string(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

/// Names the unit of a mount point as `systemd-escape --path` does.
fn mount_unit(point: &Path) -> String {
    let bytes = point.as_os_str().as_encoded_bytes();
    let bytes = bytes.strip_prefix(b"/").filter(|rest| !rest.is_empty()).unwrap_or(bytes);
    let escaped = bytes.iter().enumerate().map(|(index, &byte)| match byte {
        b'/' => "-".to_owned(),
        b'.' if index > 0 => ".".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) => char::from(byte).to_string(),
        _ => format!("\\x{byte:02x}"),
    });
    escaped.collect::<String>() + ".mount"
}
