//! Kernels and sandboxes that refuse io_uring, imitated by a seccomp filter.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use millstream_testing::broker::Broker;
use rustix::io::Errno;

use crate::Scratch;

/// Makes a system call of the command fail with `errno`.
fn refuse(command: &mut Command, call: &str, errno: Errno) {
    let filters = serde_json::json!({"only": {
        "mismatch_action": "allow",
        "match_action": {"errno": errno.raw_os_error()},
        "filter": [{"syscall": call}],
    }});
    let arch = std::env::consts::ARCH.try_into().unwrap();
    let programs = seccompiler::compile_from_json(filters.to_string().as_bytes(), arch);
    let program = programs.unwrap().remove("only").unwrap();
    let apply = move || seccompiler::apply_filter(&program).map_err(std::io::Error::other);
    // SAFETY: between fork and exec only two system calls are made, and nothing is allocated.
    unsafe { command.pre_exec(apply) };
}

pub fn forbid_ring(command: &mut Command) {
    refuse(command, "io_uring_setup", Errno::PERM);
}

/// Of five runs, two have the full ring, two have epoll, and one has the plain ring.
pub fn vary(command: &mut Command, run: u32) {
    match run % 5 {
        1 | 3 => forbid_ring(command),
        4 => _ = command.args(["--set", "io.driver=io_uring_plain"]),
        _ => {}
    }
}

pub fn the_start_names_its_driver(scratch: &Scratch) -> Result<String, String> {
    let (data, log) = (scratch.path("data"), scratch.path("broker.log"));
    let cases = [
        ("io_uring_setup", Errno::PERM, "auto", Ok("epoll, since io_uring is forbidden")),
        ("io_uring_enter", Errno::PERM, "auto", Ok("epoll, since io_uring is forbidden")),
        ("io_uring_setup", Errno::NOSYS, "auto", Ok("epoll, since io_uring is missing")),
        ("io_uring_setup", Errno::INVAL, "auto", Ok("for more speed, install Linux 6.1")),
        ("io_uring_register", Errno::PERM, "auto", Ok("driver       io_uring\n")),
        ("epoll_pwait2", Errno::NOSYS, "epoll", Ok("epoll, as io.driver demands")),
        ("io_uring_setup", Errno::PERM, "io_uring", Err("io_uring is forbidden")),
    ];
    for (call, errno, driver, expected) in cases {
        let broker = Broker::spawn_as(&data, 2, &log, |command| {
            refuse(command.args(["--set", &format!("io.driver={driver}")]), call, errno);
        })?;
        match (broker.greeted(), expected) {
            (Ok(broker), Ok(line)) if broker.greeting.contains(line) => broker.stop()?,
            (Err(ended), Err(line)) if ended.code == Some(1) && ended.errors.contains(line) => {}
            (found, _) => {
                let found = found.map(|it| it.greeting.clone());
                return Err(format!("{call} with {errno}: {found:?}, not {expected:?}"));
            }
        }
    }
    Ok(format!("{} starts", cases.len()))
}
