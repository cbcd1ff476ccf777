"""Runs a command as a container's default profile does: the system calls of io_uring fail with EPERM."""

import ctypes
import errno
import os
import signal
import sys

PREFIX = (sys.executable, "-IS", os.path.abspath(__file__))
# SCMP_ACT_ALLOW and SCMP_ACT_ERRNO of <seccomp.h>.
ALLOW, FAIL = 0x7FFF0000, 0x00050000


def forbid_ring() -> None:
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    for name in (b"io_uring_setup", b"io_uring_enter", b"io_uring_register"):
        if seccomp.seccomp_rule_add(rules, FAIL | errno.EPERM, seccomp.seccomp_syscall_resolve_name(name), 0):
            sys.exit(f"libseccomp does not know {name.decode()}")
    if seccomp.seccomp_load(rules):
        sys.exit("the kernel refuses the seccomp filter")


if __name__ == "__main__":
    forbid_ring()
    # Python ignores these, and the command would inherit that.
    for number in (signal.SIGPIPE, signal.SIGXFSZ):
        signal.signal(number, signal.SIG_DFL)
    os.execvp(sys.argv[1], sys.argv[1:])
