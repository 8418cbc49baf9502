"""Hosts on one machine: each has its own network address, processes and disk, and all are joined by a bridge that leads nowhere else."""

import os
import shlex
import socket
import subprocess
import time
from collections.abc import Mapping
from dataclasses import dataclass
from itertools import count
from pathlib import Path

import psutil

ROOT = Path(__file__).parents[3]
NET = "10.77.0"
TIMEOUT = float(os.environ.get("AIPROD_TEST_PATIENCE", "400"))  # seconds, for anything to happen

# Run in a host's new namespaces. Only /tmp and /dev/shm can be written; the checkout stays visible, also if it lies in /tmp.
BOOT = """
hostname "$HOST"
mount --bind "$NAMES" /etc/hosts
mount --bind /dev/null /etc/resolv.conf
mount -t tmpfs -o mode=1777 shm /dev/shm
mount --bind -o ro "$ROOT" "$ROOT"
case $ROOT in /tmp/*) mkdir -p "$DISK/${ROOT#/tmp/}"; mount --bind -o ro "$ROOT" "$DISK/${ROOT#/tmp/}" ;; esac
mount --rbind "$DISK" /tmp
mount -o remount,bind,ro /
cd /tmp
"""


def until(condition, what, *, pause=0.25):
    """Return the first true value of `condition`."""
    deadline = time.monotonic() + TIMEOUT
    while not (value := condition()):
        assert time.monotonic() < deadline, f"waited {TIMEOUT:.0f} s in vain until {what}"
        time.sleep(pause)
    return value


def sh(command):
    subprocess.run(shlex.split(command), check=True, timeout=TIMEOUT)


@dataclass
class Host:
    """A running host. `link` names its namespace and its cable."""

    name: str
    link: str
    address: str
    environment: Mapping[str, str]
    process: subprocess.Popen
    disk: Path

    def run(self, *command, check=True):
        """Run a command on the host, with its disk and environment, and return what it printed."""
        (init,) = psutil.Process(self.process.pid).children()
        entered = ["nsenter", f"--target={init.pid}", "--all", f"--wdns={ROOT}", *map(str, command)]
        done = subprocess.run(entered, env=self.environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == 0 or not check, f"{command} failed on {self.name}: {done.stdout}{done.stderr}"
        return done

    def find(self, title):
        """Return the host's processes whose command begins with this title or program."""
        found = []
        for process in psutil.Process(self.process.pid).children(recursive=True):
            try:
                if (command := process.cmdline()) and Path(command[0]).name.startswith(title):
                    found.append(process)
            except psutil.NoSuchProcess:
                continue
        return found

    def listens(self, port):
        with socket.socket() as probe:
            probe.settimeout(2)
            return probe.connect_ex((self.address, port)) == 0

    def cut(self):
        """Drop all its packets at the far end of its cable, so that nobody is told."""
        rules = f"iifname {self.link} ether type ip drop; oifname {self.link} ether type ip drop;"
        chains = (f"chain at_{hook} {{ type filter hook {hook} priority 0; {rules} }};" for hook in ("forward", "input", "output"))
        sh(f"nft 'table bridge {self.link} {{ {' '.join(chains)} }}'")

    def heal(self):
        sh(f"nft delete table bridge {self.link}")

    def kill(self):
        """End the host without a last packet."""
        self.cut()
        self.process.kill()
        self.process.wait()


class Network:
    """The hosts of one test run. This process is their client, at NET.1."""

    def __init__(self, folder: Path):
        outside = {name for name, stats in psutil.net_if_stats().items() if stats.isup} - {"lo"}
        assert not outside, f"this process has the network interfaces {sorted(outside)}; start it by `make test-cluster`"
        self.folder, self.hosts, self._numbers = folder, dict[str, Host](), count(2)
        self._names = folder / "hosts"
        self._names.touch()
        for command in ("link add hosts type bridge", f"addr add {NET}.1/24 dev hosts", "link set hosts up"):
            sh(f"ip {command}")

    def start(self, name, script, environment, *, boot=BOOT) -> Host:
        """Start a host with an empty disk, which runs a shell script. Its name leads to it from now on, at a new address."""
        number = next(self._numbers)
        link, address, disk = f"host{number}", f"{NET}.{number}", self.folder / f"{name}-{number}"
        disk.mkdir()
        disk.chmod(0o1777)
        sh(f"ip netns add {link}")
        sh(f"ip link add {link} type veth peer name eth0 netns {link}")
        sh(f"ip link set {link} master hosts up")
        for command in (f"addr add {address}/24 dev eth0", "link set eth0 up", "link set lo up"):
            sh(f"ip -n {link} {command}")
        addresses = {"localhost": "127.0.0.1", **{each.name: each.address for each in self.hosts.values()}, name: address}
        with self._names.open("r+") as names:  # in place and never empty: running hosts read it
            names.write("".join(f"{at} {each}\n" for each, at in addresses.items()))
            names.truncate()
        environment = {"PATH": f"{ROOT}/.venv/bin:{os.environ['PATH']}", "HOME": "/tmp", "LANG": "C.UTF-8", **environment}
        places = {"HOST": name, "NAMES": str(self._names), "ROOT": str(ROOT), "DISK": str(disk)}
        apart = ["ip", "netns", "exec", link, "unshare", "--mount", "--pid", "--uts", "--ipc", "--fork", "--kill-child", "--mount-proc"]
        with (disk / "console.log").open("w") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
            process = subprocess.Popen([*apart, "bash", "-ec", boot + script], env=environment | places, **options)
        self.hosts[name] = Host(name, link, address, environment, process, disk)
        return self.hosts[name]

    def close(self):
        for host in self.hosts.values():
            host.process.kill()
            host.process.wait()
        sh("ip link delete hosts")
        # The next network of this process uses the same names.
        for number in range(2, next(self._numbers)):
            sh(f"ip link delete host{number}")
            sh(f"ip netns delete host{number}")
        sh("nft flush ruleset bridge")
