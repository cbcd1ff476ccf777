//! A cgroup that limits how fast its processes write to some block devices.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{Access, access, major, minor, stat};

use crate::Result;

const CGROUPS: &str = "/sys/fs/cgroup";
/// Timeout for removing the cgroup. Kernel workers of a killed broker stay in it until their writes
/// complete.
const REMOVAL_PATIENCE: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum CgroupVersion {
    V1,
    V2,
}

impl CgroupVersion {
    /// The file that takes a write limit, and the line to write to it.
    fn rule(self, device: &str, bytes_per_second: u64) -> (&'static str, String) {
        match self {
            Self::V1 => ("blkio.throttle.write_bps_device", format!("{device} {bytes_per_second}")),
            Self::V2 => ("io.max", format!("{device} wbps={bytes_per_second}")),
        }
    }
}

/// The cgroup under which a throttle can be created.
fn parent() -> Result<(CgroupVersion, PathBuf)> {
    let own = fs::read_to_string("/proc/self/cgroup")?;
    let blkio = own.lines().find_map(|line| line.split_once(":blkio:/"));
    let (version, parent) = if let Some((_, path)) = blkio {
        (CgroupVersion::V1, Path::new(CGROUPS).join("blkio").join(path))
    } else {
        // In version 2, only the root may have both processes and children with a controller.
        let enabled = fs::read_to_string(Path::new(CGROUPS).join("cgroup.subtree_control"));
        if !enabled.unwrap_or_default().split_whitespace().any(|name| name == "io") {
            return Err("throttled disks need the blkio or io controller of cgroups".into());
        }
        (CgroupVersion::V2, PathBuf::from(CGROUPS))
    };
    access(&parent, Access::WRITE_OK)
        .map_err(|error| format!("throttled disks need root to create a cgroup: {error}"))?;
    Ok((version, parent))
}

/// # Errors
/// This machine or user cannot throttle disks.
pub(crate) fn check_available() -> Result<()> {
    parent().map(drop)
}

/// The cgroup, which is removed on drop.
pub(crate) struct Throttle {
    version: CgroupVersion,
    cgroup: PathBuf,
    bytes_per_second: u64,
}

impl Throttle {
    /// The limit applies separately to each device that is added.
    pub(crate) fn new(bytes_per_second: u64) -> Result<Self> {
        let (version, parent) = parent()?;
        let cgroup = parent.join(format!("millstream-perf-{}", std::process::id()));
        fs::create_dir(&cgroup).map_err(|error| format!("{}: {error}", cgroup.display()))?;
        Ok(Self { version, cgroup, bytes_per_second })
    }

    /// Limits the device that holds this path.
    pub(crate) fn add_device_of(&self, path: &Path) -> Result<()> {
        let device = stat(path)?.st_dev;
        let device = format!("{}:{}", major(device), minor(device));
        let (file, rule) = self.version.rule(&device, self.bytes_per_second);
        self.write(file, &rule)
    }

    pub(crate) fn add_process(&self, pid: u32) -> Result<()> {
        self.write("cgroup.procs", &pid.to_string())
    }

    fn write(&self, file: &str, text: &str) -> Result<()> {
        let path = self.cgroup.join(file);
        Ok(fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        let begun = Instant::now();
        while let Err(error) = fs::remove_dir(&self.cgroup) {
            if begun.elapsed() > REMOVAL_PATIENCE {
                eprintln!("perf: could not remove {}: {error}", self.cgroup.display());
                break;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
