//! Translates kernel errors at startup into a cause and a remedy.

use std::{fs, io};

use rustix::process::{Resource, getrlimit};

const IO_URING_DISABLED: &str = "/proc/sys/kernel/io_uring_disabled";

/// The cause of a core's failure to start, with its remedy.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{cause}; {remedy}")]
pub struct Refusal {
    pub cause: String,
    pub remedy: &'static str,
}

/// System limits that help to determine the cause of an error.
#[derive(Clone, Copy, Debug, Default)]
struct Limits<'a> {
    /// `kernel.io_uring_disabled`, if the kernel has that setting.
    io_uring_disabled: Option<&'a str>,
    /// RLIMIT_MEMLOCK in bytes.
    lockable: Option<u64>,
    /// RLIMIT_NOFILE.
    descriptors: Option<u64>,
}

impl Refusal {
    /// Diagnoses the error of a system call made while starting a core.
    pub fn of(error: &io::Error) -> Self {
        let disabled = fs::read_to_string(IO_URING_DISABLED).ok();
        Self::under(
            error,
            Limits {
                io_uring_disabled: disabled.as_deref().map(str::trim),
                lockable: getrlimit(Resource::Memlock).current,
                descriptors: getrlimit(Resource::Nofile).current,
            },
        )
    }

    fn under(error: &io::Error, limits: Limits<'_>) -> Self {
        let allowed = |limit: Option<u64>, unit: u64| {
            limit.map_or_else(|| "unlimited".to_owned(), |limit| (limit / unit).to_string())
        };
        let (cause, remedy) = match (error.raw_os_error(), limits.io_uring_disabled) {
            (Some(libc::ENOMEM), _) => (
                format!(
                    "io_uring gets too little lockable memory: `ulimit -l` is {} KiB",
                    allowed(limits.lockable, 1024)
                ),
                "raise it with `ulimit -l unlimited`, LimitMEMLOCK=infinity in a systemd unit or \
                 `docker run --ulimit memlock=-1`, or use fewer cores with --cores N",
            ),
            (Some(libc::EMFILE), _) => (
                format!("too many open files: `ulimit -n` is {}", allowed(limits.descriptors, 1)),
                "raise it with `ulimit -n 65536`, LimitNOFILE=65536 in a systemd unit or \
                 `docker run --ulimit nofile=65536`",
            ),
            (Some(libc::ENFILE), _) => (
                "too many open files on this machine".to_owned(),
                "raise the limit with `sysctl -w fs.file-max=1000000`",
            ),
            (Some(libc::EPERM | libc::EACCES), Some(level @ ("1" | "2"))) => (
                format!("io_uring is switched off: kernel.io_uring_disabled={level}"),
                "allow it with `sysctl -w kernel.io_uring_disabled=0`",
            ),
            (Some(libc::EPERM | libc::EACCES), _) => (
                "io_uring is forbidden, as by a container's seccomp profile or by SELinux"
                    .to_owned(),
                "allow io_uring_setup, io_uring_enter and io_uring_register there, as \
                 packaging/seccomp.json does",
            ),
            (Some(libc::ENOSYS), _) => (
                "io_uring is missing, or hidden by a seccomp profile such as Podman's".to_owned(),
                "allow its system calls in the profile, or install Linux 6.1 or later",
            ),
            (Some(libc::EINVAL), _) => {
                ("this kernel's io_uring is too old".to_owned(), "install Linux 6.1 or later")
            }
            (Some(libc::EAGAIN), _) => (
                "no more threads can be started".to_owned(),
                "raise the limit with `ulimit -u`, TasksMax= in a systemd unit or \
                 `docker run --pids-limit`",
            ),
            _ => (format!("io_uring is not available: {error}"), "see `millstream check`"),
        };
        Self { cause, remedy }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_its_remedy() {
        let limits =
            Limits { lockable: Some(64 << 10), descriptors: Some(20), ..Limits::default() };
        let off = Limits { io_uring_disabled: Some("2"), ..limits };
        let on = Limits { io_uring_disabled: Some("0"), ..limits };
        for (errno, limits, cause, remedy) in [
            (libc::ENOMEM, limits, "`ulimit -l` is 64 KiB", "LimitMEMLOCK="),
            (libc::EMFILE, limits, "`ulimit -n` is 20", "LimitNOFILE="),
            (libc::EPERM, off, "kernel.io_uring_disabled=2", "sysctl"),
            (libc::EPERM, on, "seccomp", "seccomp.json"),
            (libc::ENOSYS, limits, "missing, or hidden", "profile"),
            (libc::EINVAL, limits, "too old", "6.1"),
        ] {
            let refusal = Refusal::under(&io::Error::from_raw_os_error(errno), limits);
            assert!(refusal.cause.contains(cause), "{refusal:?}");
            assert!(refusal.remedy.contains(remedy), "{refusal:?}");
        }
    }
}
