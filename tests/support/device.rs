//! Limits, freezes and counts the writes to a loop device. The Rust tests and `perf` share this file.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{fs, io};

use rustix::fs::{Access, access, major, minor, stat};

const CGROUPS: &str = "/sys/fs/cgroup";
const LOOP_MAJOR: u32 = 7;
const SECTOR_BYTES: u64 = 512;

/// Runs once its standard input is closed, so also after `kill -9` of this process. The kernel would
/// otherwise keep the limits for the next user of the loop device.
const RESTORE: &str = r#"
    trap '' HUP INT TERM
    read -r _
    mount=$1 device=$2
    shift 2
    for cgroup; do
        if [ -e "$cgroup/io.max" ]; then
            echo "$device wbps=max wiops=max" > "$cgroup/io.max"
            rmdir "$cgroup"
        else
            echo "$device 0" > "$cgroup/blkio.throttle.write_bps_device"
            echo "$device 0" > "$cgroup/blkio.throttle.write_iops_device"
        fi
    done
    echo 0 > "/sys/class/bdi/$device/strict_limit"
    echo 100 > "/sys/class/bdi/$device/max_ratio"
    fsfreeze --unfreeze "$mount"
"#;

/// The cgroups that get the limits.
enum LimitingCgroups {
    /// The root, in which the kernel writes journals and the page cache, and the cgroup of this
    /// process if that is another.
    V1(Vec<PathBuf>),
    /// A new cgroup, since the root cannot have limits.
    V2(PathBuf),
}

impl LimitingCgroups {
    fn find() -> io::Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let mut root = PathBuf::from(CGROUPS);
        let found = if let Some((_, path)) = own.lines().find_map(|it| it.split_once(":blkio:/")) {
            root.push("blkio");
            let own = Some(root.join(path)).filter(|own| *own != root && own.is_dir());
            Self::V1([root.clone()].into_iter().chain(own).collect())
        } else {
            let enabled = fs::read_to_string(root.join("cgroup.subtree_control"));
            if !enabled.unwrap_or_default().split_whitespace().any(|name| name == "io") {
                let reason = "limited disks need the blkio or io controller of cgroups";
                return Err(io::Error::other(reason));
            }
            Self::V2(root.join(format!("millstream-limited-{}", std::process::id())))
        };
        access(&root, Access::WRITE_OK)
            .map_err(|error| io::Error::other(format!("limited disks need root: {error}")))?;
        Ok(found)
    }
}

/// Fails if this machine or user cannot limit devices.
pub fn check_available() -> io::Result<()> {
    LimitingCgroups::find().map(drop)
}

/// Cumulative counts at a device. They include the file system's own writes.
#[derive(Clone, Copy, Debug, Default)]
pub struct DeviceWrites {
    pub bytes: u64,
    /// Counted as the limit counts them: before merging, and with flushes.
    pub writes: u64,
}

impl DeviceWrites {
    pub fn since(self, earlier: Self) -> Self {
        Self { bytes: self.bytes - earlier.bytes, writes: self.writes - earlier.writes }
    }
}

/// The loop device below a mount point. Dropping it undoes all changes; do that before unmounting.
pub struct LimitedDevice {
    mount: PathBuf,
    /// MAJOR:MINOR
    number: String,
    cgroups: LimitingCgroups,
    restorer: Child,
}

impl LimitedDevice {
    /// The device starts without limits.
    pub fn below(mount: &Path) -> io::Result<Self> {
        let device = stat(mount)?.st_dev;
        if major(device) != LOOP_MAJOR || stat(mount.join(".."))?.st_dev == device {
            let mount = mount.display();
            return Err(io::Error::other(format!("no loop device is mounted on {mount}")));
        }
        let (number, cgroups) =
            (format!("{LOOP_MAJOR}:{}", minor(device)), LimitingCgroups::find()?);
        let mut shell = Command::new("sh");
        shell.args(["-c", RESTORE, "restore-device"]).arg(mount).arg(&number);
        match &cgroups {
            LimitingCgroups::V1(all) => shell.args(all),
            LimitingCgroups::V2(cgroup) => {
                fs::create_dir_all(cgroup).map(|()| shell.arg(cgroup))?
            }
        };
        shell.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        Ok(Self { mount: mount.to_owned(), number, cgroups, restorer: shell.spawn()? })
    }

    /// Subjects a child process to the limits.
    pub fn admit(&self, pid: u32) -> io::Result<()> {
        match &self.cgroups {
            LimitingCgroups::V1(_) => Ok(()),
            LimitingCgroups::V2(cgroup) => write(&cgroup.join("cgroup.procs"), &pid.to_string()),
        }
    }

    /// Replaces both limits. The kernel grants them in slices of up to 100 ms.
    pub fn limit(
        &self,
        bytes_per_second: Option<u64>,
        writes_per_second: Option<u64>,
    ) -> io::Result<()> {
        let number = &self.number;
        for (unit, limit) in [("bps", bytes_per_second), ("iops", writes_per_second)] {
            match &self.cgroups {
                LimitingCgroups::V1(all) => {
                    let file = format!("blkio.throttle.write_{unit}_device");
                    let rule = format!("{number} {}", limit.unwrap_or(0));
                    all.iter().try_for_each(|cgroup| write(&cgroup.join(&file), &rule))?;
                }
                LimitingCgroups::V2(cgroup) => {
                    let limit = limit.map_or("max".to_owned(), |it| it.to_string());
                    write(&cgroup.join("io.max"), &format!("{number} w{unit}={limit}"))?;
                }
            }
        }
        Ok(())
    }

    /// Bounds the device's dirty pages in the page cache. Needs Linux 6.2.
    pub fn bound_dirty_bytes(&self, bytes: u64) -> io::Result<()> {
        let settings = Path::new("/sys/class/bdi").join(&self.number);
        write(&settings.join("strict_limit"), "1")?;
        write(&settings.join("max_bytes"), &bytes.to_string())
    }

    /// While the file system is frozen, each write to it hangs.
    pub fn set_frozen(&self, is_frozen: bool) -> io::Result<()> {
        let option = if is_frozen { "--freeze" } else { "--unfreeze" };
        match Command::new("fsfreeze").arg(option).arg(&self.mount).status()? {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(format!("fsfreeze {option} ended with {status}"))),
        }
    }

    pub fn written(&self) -> io::Result<DeviceWrites> {
        let text = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.number))?;
        let fields: Vec<u64> = text.split_whitespace().flat_map(str::parse).collect();
        let [_, _, _, _, requests, merged, sectors, ..] = fields[..] else {
            return Err(io::Error::other(format!("unknown statistics of a device: {text}")));
        };
        Ok(DeviceWrites { bytes: sectors * SECTOR_BYTES, writes: requests + merged })
    }
}

impl Drop for LimitedDevice {
    fn drop(&mut self) {
        // Waiting closes the standard input first.
        let _ = self.restorer.wait();
    }
}

fn write(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
}
