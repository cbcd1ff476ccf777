"""Namespaces for one case. Its processes, mounts and networks end with it, and no route leads out."""

import os
import pathlib
import signal
import subprocess
import sys
import traceback

HERE = pathlib.Path(__file__).resolve().parent
sys.path.append(str(HERE.parent / "clients"))

from clients import PYTHON, Failed  # noqa: E402

UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child=TERM", "--mount-proc"]


def shell(*command, stdin="", seconds=180, **options):
    """What a program prints. It has to succeed."""
    words = [str(word) for word in command]
    ran = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=seconds, check=False, **options)
    if ran.returncode:
        raise Failed(f"{' '.join(words)[-300:]} ended with {ran.returncode}: {(ran.stdout + ran.stderr)[-3000:]}")
    return ran.stdout


def use_python_of_clients():
    """Starts the script again with the interpreter that has the clients' packages."""
    if not PYTHON.exists():
        raise SystemExit("the clients are not installed: run tests/chaos/install")
    if pathlib.Path(sys.prefix).resolve() != PYTHON.parent.parent.resolve():
        os.execv(PYTHON, [PYTHON, *sys.argv])


def require_namespaces():
    script = "ip link add name hub type bridge && ip link add type veth && nft add table ip faults"
    try:
        shell(*UNSHARE, "sh", "-c", script)
    except (Failed, OSError) as error:
        raise SystemExit(
            "NOT RUN: the cluster tests need root, network namespaces, bridges, veth and nftables "
            f"(tests/chaos/install), and this machine does not allow them: {error}"
        ) from None


def command_inside(*arguments):
    """Runs this script again in namespaces of its own, until this process ends at the latest."""
    return ["setpriv", "--pdeathsig=KILL", *UNSHARE, PYTHON, "-u", sys.argv[0], "--inside", *arguments]


def dispatch(main, inside):
    if sys.argv[1:2] != ["--inside"]:
        sys.exit(main())
    try:
        enter()
        inside(*sys.argv[2:])
    except BaseException:
        traceback.print_exc()
        # Threads may still wait for clients.
        os._exit(1)


def enter():
    """Prepares the new namespaces."""
    if os.getpid() != 1:
        raise SystemExit("--inside is for the script itself")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    # `ip netns` keeps its names there.
    shell("mount", "-t", "tmpfs", "none", "/run")
    steps = ["link set lo up", "link add name hub address 02:00:00:00:00:fe type bridge"]
    steps += [f"address add {host(254)}/24 dev hub", "link set hub up"]
    shell("ip", "-batch", "-", stdin="\n".join(steps))


def host(number):
    return f"10.18.0.{number}"


class Machine:
    """A network namespace on the bridge. Clients run on the bridge itself."""

    def __init__(self, number):
        self.host, name = host(number), f"machine{number}"
        self.prefix = ["nsenter", f"--net=/run/netns/{name}"]
        outside = [f"netns add {name}", f"link add name {name} type veth peer name eth0 netns {name}"]
        shell("ip", "-batch", "-", stdin="\n".join([*outside, f"link set {name} master hub up"]))
        inside = ["link set lo up", f"address add {self.host}/24 dev eth0", "link set eth0 up"]
        shell(*self.prefix, "ip", "-batch", "-", stdin="\n".join(inside))

    def drop(self, senders, match=""):
        """Silently drops the packets of these machines, or those of them that an nftables expression matches."""
        hosts = ", ".join(sender.host for sender in senders)
        shell(*self.prefix, "nft", "-f", "-", stdin=(
            "add table ip faults\n"
            "add chain ip faults input { type filter hook input priority 0; }\n"
            f"add rule ip faults input ip saddr {{ {hosts} }} {match} drop\n"
        ))

    def heal(self):
        shell(*self.prefix, "nft", "flush", "ruleset")
