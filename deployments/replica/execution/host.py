"""Run a replica's CPU work: prepare calls before they get the GPU, and finish their output afterwards.

The "host" is the CPU side of a replica. Preparing and finishing have separate threads and separate RAM budgets, so
neither can starve the other. The config's `host_bytes` is the size of each budget.
"""

from collections import defaultdict
from collections.abc import Callable
from functools import partial

from aiprod_components.stage_table import MAX_HOST_CALLS
from deployments.config.settings import HOST_BYTES, StageConfig
from deployments.replica.execution.host_threads import HostThreads
from deployments.replica.execution.output_queue import OutputFinishers
from deployments.scheduling.gate import Gate
from deployments.scheduling.job_priority import JobClass, JobPriority

# If the model runs on the CPU, work on fewer bytes than this is not worth handing to a host thread. It stays in the
# "compute thread", the replica's one thread that runs the model.
SMALL_BYTES = 2_000_000
LIGHT_FRACTION = 1 / 16  # a call that needs at most this fraction of `host_bytes` does not wait behind larger ones
MAX_THREADS = 64  # host threads that prepare calls, and fetch and store data; they start on demand
# The Unix `nice` value of the host threads if the model runs on a GPU. At normal priority, a video encoder would fill
# every core just when the compute thread must launch the kernels for the next frames.
NICENESS = 10


class Host:
    """Holds the CPU threads that assist one device. `is_cpu` means that the device is the CPU, so both use the same cores."""

    def __init__(self, *, is_cpu: bool) -> None:
        niceness = 0 if is_cpu else NICENESS
        self.threads = HostThreads("host", MAX_THREADS, niceness=niceness)
        self.finishers = OutputFinishers(niceness=niceness)  # the threads that finish outputs, such as by encoding video
        self._is_cpu = is_cpu
        self._max_bytes = HOST_BYTES
        # A gate is a fair semaphore that limits the bytes of prepared calls. There is one gate for each stage, job class
        # and size class (light or not), and each gate has the whole budget of `host_bytes`.
        # So a long upload delays neither another stage nor a small image. And a call of a batch job, which may wait
        # hours for the device, delays no interactive job.
        self._gates = defaultdict[tuple[str, JobClass, bool], Gate](lambda: Gate(self._max_bytes))

    def limit(self, max_bytes: int) -> None:
        """Set the RAM budgets of preparing and of finishing to `max_bytes` each. Call this method in the event loop."""
        self._max_bytes = max_bytes
        self.finishers.max_bytes = max_bytes
        for gate in self._gates.values():
            gate.resize(max_bytes)

    def is_worth_a_thread(self, nbytes: int) -> bool:
        """Return whether work on `nbytes` goes to a host thread. If the model runs on the CPU, small work is faster without one."""
        return not self._is_cpu or nbytes >= SMALL_BYTES

    async def reserve(self, nbytes: int, *, stage_id: str, priority: JobPriority) -> Callable[[], None]:
        """Wait until a call of the stage `stage_id` may use `nbytes` of RAM to be prepared. Return the function that frees them."""
        is_light = nbytes <= LIGHT_FRACTION * self._max_bytes
        gate = self._gates[stage_id, priority.job_class, is_light]
        size = max(nbytes, self._max_bytes // MAX_HOST_CALLS)  # so at most MAX_HOST_CALLS calls pass a gate at once
        # `size` is how much of the gate the call occupies. `cost` counts against its tenant's fair share.
        await gate.enter(priority, cost=nbytes, size=size)
        return partial(gate.leave, size)

    def find_hang(self, config: StageConfig) -> str | None:
        """Return why a host thread counts as hung, or None."""
        reason = self.threads.find_hang(config) or self.finishers.threads.find_hang(config)
        return reason and f"on the host, {reason}"

    @property
    def is_hung_for_other_call(self) -> bool:
        """Whether a host thread hangs, and not for the call that is on the device."""
        has_hang = self.threads.hung is not None or self.finishers.threads.hung is not None
        return has_hang and not self.finishers.is_computing_call_hung

    def refuse_all_work(self, message: str) -> None:
        """Answer all work with errors from now on."""
        self.threads.refuse_all_work(message)
        self.finishers.threads.refuse_all_work(message)
