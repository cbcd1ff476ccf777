//! Checks the file system and block device that hold a directory.

use std::fs;
use std::path::{Path, PathBuf};

use super::Finding;
use crate::cli::units;

/// File systems that are tested and known to keep synced data.
const TESTED: [&str; 2] = ["ext4", "xfs"];
/// File systems that may lose synced data, each with the reason.
const UNSAFE: [(&str, &str); 7] = [
    ("tmpfs", "is memory: a restart of the machine takes all of it"),
    ("ramfs", "is memory: a restart of the machine takes all of it"),
    ("nfs", "is another machine's: what is synced may not be on its disk"),
    ("nfs4", "is another machine's: what is synced may not be on its disk"),
    ("cifs", "is another machine's: what is synced may not be on its disk"),
    ("9p", "is another machine's: what is synced may not be on its disk"),
    ("overlay", "is a container's own: it goes with the container"),
];
/// Free space, in bytes, below which the check warns.
const FREE_MIN: u64 = 2 << 30;

/// Whether a device has a volatile write cache, and whether the kernel flushes it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cache {
    /// The device reports a volatile cache, which the kernel flushes.
    Volatile,
    /// The device has a volatile cache, but the kernel is set to `write through` and does not flush
    /// it.
    Unflushed,
    /// The device reports no volatile cache.
    None,
    /// The cache type could not be determined.
    Unknown,
}

/// A line of `/proc/self/mountinfo`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Mount {
    /// The device number, as `major:minor`.
    pub(super) device: String,
    pub(super) point: PathBuf,
    pub(super) kind: String,
    pub(super) source: String,
    options: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let (first, second) = line.split_once(" - ")?;
        let first: Vec<&str> = first.split(' ').collect();
        let mut second = second.split(' ');
        // `mountinfo` escapes a space as the octal code `\040`.
        let point = first.get(4)?.replace("\\040", " ");
        Some(Self {
            device: (*first.get(2)?).to_owned(),
            point: PathBuf::from(point),
            kind: second.next()?.to_owned(),
            source: second.next().unwrap_or_default().to_owned(),
            options: format!("{},{}", first.get(5)?, second.next().unwrap_or_default()),
        })
    }

    /// Finds the mount that holds the path `place`: the one with the longest matching mount point.
    /// Of equal mount points, the one listed last wins.
    pub(super) fn of(place: &Path, mounts: &str) -> Option<Self> {
        let above = mounts.lines().filter_map(Self::parse);
        let above = above.filter(|mount| place.starts_with(&mount.point));
        above.max_by_key(|mount| mount.point.as_os_str().len())
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.options.split(',').any(|option| option == "ro")
    }

    fn finding(&self) -> Finding {
        let kind = &self.kind;
        if let Some((_, why)) = UNSAFE.iter().find(|(name, _)| name == kind) {
            let remedy = "choose a directory on a disk of this machine with --data DIR";
            return Finding::bad("file system", format!("{kind} {why}"), remedy);
        }
        if self.options.split(',').any(|option| option == "nobarrier" || option == "barrier=0") {
            let found = format!("{kind} without barriers: a power failure loses synced data");
            let remedy = format!("mount -o remount,barrier=1 {}", self.point.display());
            return Finding::bad("file system", found, remedy);
        }
        match TESTED.contains(&kind.as_str()) {
            true => Finding::good("file system", kind),
            false => Finding::slow(
                "file system",
                format!("{kind}, which is not tested"),
                "use ext4 or xfs",
            ),
        }
    }
}

/// Checks the file system's type, mount options and free space.
pub(super) fn look(place: &Path) -> Vec<Finding> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    findings(place, Mount::of(place, &mounts).as_ref())
}

/// Like [`look`], for a directory whose mount is already known.
pub(super) fn findings(place: &Path, mount: Option<&Mount>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(mount.map(Mount::finding));
    if let Ok(space) = rustix::fs::statvfs(place) {
        let free = space.f_bavail * space.f_frsize;
        let found = format!("{} free", units::bytes(free));
        findings.push(match free >= FREE_MIN {
            true => Finding::good("space", found),
            false => Finding::slow("space", found, "free some space, or use another disk"),
        });
    }
    findings
}

/// Determines the write cache type of `disk`. The kernel's setting in `queue/write_cache` can be
/// overwritten without changing the device, so it is compared with `cache_type`, where SCSI and
/// virtio disks report their real cache.
pub(super) fn cache_of(disk: &Path) -> Cache {
    let text = |path: &Path| fs::read_to_string(path).ok().map(|text| text.trim().to_owned());
    let believed = text(&disk.join("queue/write_cache"));
    let of_scsi = fs::read_dir(disk.join("device/scsi_disk")).into_iter().flatten().flatten();
    let mut own = of_scsi.map(|entry| entry.path()).chain([disk.to_owned()]);
    let own = own.find_map(|place| text(&place.join("cache_type")));
    let is_volatile = own.is_some_and(|own| own.starts_with("write back"));
    match believed.as_deref() {
        Some("write back") => Cache::Volatile,
        Some("write through") if is_volatile => Cache::Unflushed,
        Some("write through") => Cache::None,
        _ => Cache::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::check::Grade;

    const MOUNTS: &str = "\
22 1 254:0 / / rw,relatime shared:1 - ext4 /dev/vda rw
30 22 0:25 / /tmp rw,nosuid - tmpfs tmpfs rw,size=1g
31 22 8:1 / /mnt/my\\040disk rw,noatime - xfs /dev/sda1 rw,nobarrier
32 22 0:40 / /data rw - btrfs /dev/sdb rw";

    #[test]
    fn a_cache_that_the_kernel_does_not_flush_is_found() {
        let name = format!("millstream-disk-{}", std::process::id());
        let disk = std::env::temp_dir().join(name);
        fs::create_dir_all(disk.join("queue")).unwrap();
        let own = disk.join("device/scsi_disk/0:0:0:0");
        fs::create_dir_all(&own).unwrap();
        assert_eq!(cache_of(&disk), Cache::Unknown);
        for (believed, device, expected) in [
            ("write back", "write back", Cache::Volatile),
            ("write through", "write through", Cache::None),
            ("write through", "write back, no read (daft)", Cache::Unflushed),
        ] {
            fs::write(disk.join("queue/write_cache"), format!("{believed}\n")).unwrap();
            fs::write(own.join("cache_type"), format!("{device}\n")).unwrap();
            assert_eq!(cache_of(&disk), expected, "{believed}, {device}");
        }
        fs::remove_dir_all(disk).unwrap();
    }

    #[test]
    fn a_directory_stands_on_the_nearest_mount() {
        for (place, kind, grade) in [
            ("/var/lib", "ext4", Grade::Good),
            ("/tmp/a", "tmpfs", Grade::Bad),
            ("/tmpfiles", "ext4", Grade::Good),
            ("/mnt/my disk/a", "xfs", Grade::Bad),
            ("/data", "btrfs", Grade::Slow),
        ] {
            let mount = Mount::of(Path::new(place), MOUNTS).unwrap();
            assert_eq!((mount.kind.as_str(), mount.finding().grade), (kind, grade), "{place}");
        }
        assert!(Mount::of(Path::new("/a"), "nonsense").is_none());
    }
}
