//! File systems on loop devices. They are mounted in a private namespace, so they disappear however
//! the process ends.

use std::path::{Path, PathBuf};
use std::process::Command;

use millstream_testing::broker::text;
use millstream_testing::waiting::eventually;

/// Moves this process into its own mount namespace, whose mounts disappear when the test's
/// processes end.
pub fn separate() -> Result<(), String> {
    if !rustix::process::geteuid().is_root() {
        return Err("needs root, to mount file systems: run it as root".to_owned());
    }
    // SAFETY: only the mount table is unshared; memory and descriptors are unaffected.
    unsafe { rustix::thread::unshare_unsafe(rustix::thread::UnshareFlags::NEWNS) }
        .map_err(|error| format!("needs root, for mounts of its own: {error}"))?;
    run(Command::new("mount").args(["--make-rprivate", "/"])).map(|_| ())
}

/// The file systems on which the broker is tested.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Ext4,
    Xfs,
    Btrfs,
}

impl Kind {
    /// The `mkfs` program, with its options.
    fn maker(self) -> &'static [&'static str] {
        match self {
            Self::Ext4 => &["mkfs.ext4", "-q", "-F", "-m", "0", "-E", "nodiscard"],
            Self::Xfs => &["mkfs.xfs", "-q", "-f", "-K"],
            Self::Btrfs => &["mkfs.btrfs", "-q", "-f", "-K"],
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
            Self::Btrfs => "btrfs",
        }
    }
}

/// A mounted file system.
#[derive(Debug)]
pub struct Mount {
    pub folder: PathBuf,
    mounted: bool,
}

impl Mount {
    /// Creates a file system in the file `image`.
    pub fn make(image: &Path, kind: Kind) -> Result<(), String> {
        let device = attach(image)?;
        let [program, options @ ..] = kind.maker() else { unreachable!("each has a program") };
        let made = run(Command::new(program).args(options).arg(&device));
        let detached = run(Command::new("losetup").args(["--detach", &device]));
        made.and(detached).map(|_| ())
    }

    /// Mounts the file system in `image`. The loop device is released on unmount.
    pub fn new(image: &Path, folder: &Path, kind: Kind) -> Result<Self, String> {
        std::fs::create_dir_all(folder).map_err(text)?;
        let device = attach(image)?;
        let mounted = run(Command::new("mount").args(["-t", kind.name(), &device]).arg(folder));
        let detached = run(Command::new("losetup").args(["--detach", &device]));
        mounted.and(detached)?;
        Ok(Self { folder: folder.to_owned(), mounted: true })
    }

    /// Mounts a file system that needs no device.
    pub fn in_memory(name: &str, folder: &Path) -> Result<Self, String> {
        std::fs::create_dir_all(folder).map_err(text)?;
        run(Command::new("mount").args(["-t", name, "none"]).arg(folder))?;
        Ok(Self { folder: folder.to_owned(), mounted: true })
    }

    /// Unmounts, retrying while the file system is busy.
    pub fn unmount(mut self) -> Result<(), String> {
        eventually(|| run(Command::new("umount").arg(&self.folder)), Result::is_ok)?;
        self.mounted = false;
        Ok(())
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        if self.mounted {
            let _ = run(Command::new("umount").arg("--lazy").arg(&self.folder));
        }
    }
}

/// Attaches a loop device to `image`, with direct I/O so that flushes reach the file.
fn attach(image: &Path) -> Result<String, String> {
    // tmpfs has no direct I/O before Linux 6.6.
    let direct = if image.starts_with("/dev/shm") { "--direct-io=off" } else { "--direct-io=on" };
    run(Command::new("losetup").args(["--find", "--show", direct]).arg(image))
}

/// Runs a tool to completion and returns its standard output.
pub fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned());
    }
    let errors = String::from_utf8_lossy(&output.stderr);
    Err(format!("{command:?} ended with {}: {}", output.status, errors.trim()))
}
