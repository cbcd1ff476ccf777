//! Journaled file systems on loop devices. Most users have a journal, and a machine without one
//! hides its cost per commit.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::thread::{UnshareFlags, unshare_unsafe};

use crate::Result;

/// The image is sparse: only written blocks take space.
const IMAGE_BYTES_MAX: u64 = 32 << 30;
const RELEASE_PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, clap::ValueEnum, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum JournaledFileSystem {
    Ext4,
    Xfs,
}

impl JournaledFileSystem {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ext4 => "ext4",
            Self::Xfs => "xfs",
        }
    }

    fn format(self, device: &str) -> Result<String> {
        match self {
            // Lazy initialization would write in the background during the measurement.
            Self::Ext4 => output_of(
                Command::new("mkfs.ext4")
                    .args(["-q", "-O", "has_journal", "-E"])
                    .args(["lazy_itable_init=0,lazy_journal_init=0,nodiscard", device]),
            ),
            Self::Xfs => output_of(Command::new("mkfs.xfs").args(["-q", "-K", device])),
        }
    }
}

/// Moves this process into a mount namespace of its own, so that even `kill -9` leaves no mount behind.
pub(crate) fn isolate_mounts() -> Result<()> {
    // SAFETY: only the mount table is unshared; descriptors and memory stay as they are.
    unsafe { unshare_unsafe(UnshareFlags::NEWNS) }
        .map_err(|error| format!("mounting file systems needs root: {error}"))?;
    output_of(Command::new("mount").args(["--make-rprivate", "/"])).map(drop)
}

/// A new file system. Its loop device and image are released when it is unmounted.
pub(crate) struct LoopMount {
    directory: PathBuf,
    /// A file in sysfs that names the image for as long as the device is attached to it.
    backing_file: PathBuf,
}

impl LoopMount {
    /// Mounts a new file system over `directory`. The image is stored in the underlying file
    /// system.
    pub(crate) fn over(directory: &Path, kind: JournaledFileSystem) -> Result<Self> {
        Self::with_image_in(directory, directory, kind, None)
    }

    /// An image of `filled_bytes` is written whole first. On a virtual machine, the first touch of
    /// memory may be slower than the disk that it stands for.
    pub(crate) fn in_memory(
        directory: &Path,
        kind: JournaledFileSystem,
        filled_bytes: Option<u64>,
    ) -> Result<Self> {
        Self::with_image_in(Path::new("/dev/shm"), directory, kind, filled_bytes)
    }

    fn with_image_in(
        store: &Path,
        directory: &Path,
        kind: JournaledFileSystem,
        filled_bytes: Option<u64>,
    ) -> Result<Self> {
        let space = rustix::fs::statvfs(store)?;
        let bytes = IMAGE_BYTES_MAX.min(space.f_bavail * space.f_frsize / 2);
        let image = store.join(format!("millstream-perf-{}.image", std::process::id()));
        if filled_bytes.is_some_and(|filled| filled > bytes) {
            return Err(format!("{} has too little room for the disk", store.display()).into());
        }
        let file = File::create(&image)?;
        file.set_len(filled_bytes.unwrap_or(bytes).next_multiple_of(1 << 20))?;
        let attach = |direct: &str| {
            output_of(Command::new("losetup").args(["--find", "--show", direct]).arg(&image))
        };
        // tmpfs has no direct I/O before Linux 6.6.
        let device = attach("--direct-io=on").or_else(|_| attach("--direct-io=off"))?;
        let mount = || -> Result<Self> {
            fs::remove_file(&image)?;
            let zeros = vec![0; 1 << 20];
            for _ in 0..filled_bytes.unwrap_or(0).div_ceil(1 << 20) {
                (&file).write_all(&zeros)?;
            }
            kind.format(&device)?;
            output_of(Command::new("mount").args(["-t", kind.name(), &device]).arg(directory))?;
            let name = device.trim_start_matches("/dev/");
            let backing_file = format!("/sys/block/{name}/loop/backing_file").into();
            Ok(Self { directory: directory.to_owned(), backing_file })
        };
        let mounted = mount();
        // The kernel defers this until the device is unmounted.
        output_of(Command::new("losetup").args(["--detach", &device]))?;
        mounted
    }
}

impl Drop for LoopMount {
    fn drop(&mut self) {
        let image = fs::read(&self.backing_file).ok();
        // Unmount lazily: the ring of a killed broker keeps its files open a moment longer.
        if let Err(error) = output_of(Command::new("umount").arg("--lazy").arg(&self.directory)) {
            eprintln!("perf: {error}");
            return;
        }
        // The next image is sized by the free space, and its load would fill a smaller one.
        let asked = Instant::now();
        while image.is_some() && fs::read(&self.backing_file).ok() == image {
            if asked.elapsed() > RELEASE_PATIENCE {
                eprintln!("perf: the disk of {} is still in use", self.directory.display());
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

fn output_of(command: &mut Command) -> Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().map_err(|error| format!("could not run {program}: {error}"))?;
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{program} failed: {}", reason.trim()).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().to_owned())
}
