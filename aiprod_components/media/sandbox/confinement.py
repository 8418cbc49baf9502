"""Drop this process's privileges with rlimits and seccomp, so that it can only compute and use its open pipes.

The child process that decodes untrusted uploads calls `confine`, after all of its imports are done.

On every POSIX system, rlimits cap the CPU seconds. They forbid core dumps, writing to files, and opening anything (files,
directories, pipes, sockets). What is already open stays open. Unless the user is root, they also forbid starting a
process or a thread. Root could raise the rlimits again. On Linux, an rlimit also caps memory.

On Linux (x86-64 and 64-bit ARM) a seccomp filter also refuses every system call that is not in `SYSTEM_CALLS`. So the
process cannot delete, rename, execute, signal, trace or raise its limits, not even as root. Its output must still not be
trusted.

The decoder of HEIC images needs a thread. `confine(threads=True)` therefore lets the process start threads, which share
all of its limits. Starting another process stays forbidden.
"""

import ctypes
import os
import resource
import signal
import struct
import sys

# The allowed system calls (memory, time, open pipes and exit), each with its number on x86-64 and on ARM.
SYSTEM_CALLS: dict[str, tuple[int, int]] = {
    "read": (0, 63),
    "readv": (19, 65),
    "write": (1, 64),
    "writev": (20, 66),
    "lseek": (8, 62),
    "fstat": (5, 80),
    "close": (3, 57),
    "brk": (12, 214),
    "mmap": (9, 222),
    "munmap": (11, 215),
    "mremap": (25, 216),
    "mprotect": (10, 226),
    "madvise": (28, 233),
    "futex": (202, 98),
    "rt_sigaction": (13, 134),
    "rt_sigprocmask": (14, 135),
    "rt_sigreturn": (15, 139),
    "sigaltstack": (131, 132),
    "restart_syscall": (219, 128),
    "clock_gettime": (228, 113),
    "gettimeofday": (96, 169),
    "getrusage": (98, 165),
    "getrandom": (318, 278),
    "getpid": (39, 172),
    "gettid": (186, 178),
    "sched_yield": (24, 124),
    "sched_getaffinity": (204, 123),
    "sysinfo": (99, 179),
    "exit": (60, 93),
    "exit_group": (231, 94),
}
THREAD_CALLS = {"set_robust_list": (273, 99), "rseq": (334, 293)}  # a new thread makes these calls when it starts
CLONE = (56, 220)  # the number of the system call `clone`, on x86-64 and on ARM
CLONE3 = 435  # the number of `clone3`, which is the same on both
CLONE_THREAD = 0x00010000  # the flag of `clone` that asks for a thread instead of a process
NEW_NAMESPACES = 0x7E020000  # all CLONE_NEW* flags of `clone`
# For each CPU architecture: the AUDIT_ARCH_* value by which seccomp identifies it, and its index in the pairs above.
MACHINES = {"x86_64": (0xC000003E, 0), "aarch64": (0xC00000B7, 1)}

# Constants of prctl(2), seccomp(2) and classic BPF.
SET_DEATH_SIGNAL = 1
SET_SECCOMP = 22
SET_NO_NEW_PRIVILEGES = 38
FILTER_MODE = 2
LOAD = 0x20
JUMP_IF_EQUAL = 0x15
RETURN = 0x06
JUMP_IF_ANY_BIT = 0x45
# Offsets in struct seccomp_data.
NUMBER_AT = 0
MACHINE_AT = 4
FLAGS_AT = 16
ALLOW = 0x7FFF0000
REFUSE = 0x00050000 | 1  # EPERM
NO_SUCH_CALL = 0x00050000 | 38  # ENOSYS


def confine(*, cpu_seconds: int, memory_bytes: int, threads: bool = False) -> None:
    """Apply all limits; they cannot be undone. Raises OSError when a limit is refused."""
    _limit(resource.RLIMIT_CPU, cpu_seconds, grace=1)  # SIGXCPU, then SIGKILL
    for limit in (resource.RLIMIT_CORE, resource.RLIMIT_FSIZE, resource.RLIMIT_NOFILE):
        _limit(limit, 0)
    if not threads:  # Linux counts threads as processes
        _limit(resource.RLIMIT_NPROC, 0)
    is_filtered = False
    if sys.platform == "linux":
        _limit(resource.RLIMIT_AS, memory_bytes)
        _prctl(SET_DEATH_SIGNAL, signal.SIGKILL)  # otherwise the process would outlive a parent that is killed
        is_filtered = os.uname().machine in MACHINES and _filter_system_calls(threads=threads)
    if not is_filtered:  # then nothing else forbids new processes
        _limit(resource.RLIMIT_NPROC, 0)


def _limit(kind: int, maximum: int, *, grace: int = 0) -> None:
    """Set a limit, but never above the one that the process already has."""
    _, hard = resource.getrlimit(kind)
    highest = maximum + grace if hard == resource.RLIM_INFINITY else min(maximum + grace, hard)
    resource.setrlimit(kind, (min(maximum, highest), highest))


def _filter_system_calls(*, threads: bool) -> bool:
    """Install the seccomp filter. Return False on a kernel without seccomp."""
    machine, place = MACHINES[os.uname().machine]
    calls = SYSTEM_CALLS | THREAD_CALLS if threads else SYSTEM_CALLS
    allowed = [numbers[place] for numbers in calls.values()]
    count = len(allowed)
    steps = [(LOAD, 0, 0, MACHINE_AT), (JUMP_IF_EQUAL, 1, 0, machine), (RETURN, 0, 0, REFUSE), (LOAD, 0, 0, NUMBER_AT)]
    if threads:
        steps += _thread_steps(CLONE[place])
    steps += [(JUMP_IF_EQUAL, count - index, 0, number) for index, number in enumerate(allowed)]
    steps += [(RETURN, 0, 0, REFUSE), (RETURN, 0, 0, ALLOW)]
    code = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *step) for step in steps))
    program = ctypes.create_string_buffer(struct.pack("@HP", len(steps), ctypes.addressof(code)))
    return _prctl(SET_NO_NEW_PRIVILEGES, 1) and _prctl(SET_SECCOMP, FILTER_MODE, ctypes.addressof(program))


def _thread_steps(clone: int) -> list[tuple[int, int, int, int]]:
    """Return the steps that allow `clone` for threads alone. Other calls go on to the next steps."""
    return [
        # A filter cannot read the flags of clone3. Where that is missing, libc calls clone.
        (JUMP_IF_EQUAL, 0, 1, CLONE3),
        (RETURN, 0, 0, NO_SUCH_CALL),
        (JUMP_IF_EQUAL, 0, 5, clone),
        (LOAD, 0, 0, FLAGS_AT),
        (JUMP_IF_ANY_BIT, 2, 0, NEW_NAMESPACES),
        (JUMP_IF_ANY_BIT, 0, 1, CLONE_THREAD),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, REFUSE),
    ]


def _prctl(option: int, *values: int) -> bool:
    arguments = [ctypes.c_ulong(value) for value in (*values, 0, 0, 0, 0)[:4]]
    return ctypes.CDLL(None).prctl(option, *arguments) == 0
