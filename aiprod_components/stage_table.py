"""List all stages in the order in which they run, with their default queue sizes and timeouts.

Calls, deployments and `serve_config.yaml` use these names. Each architecture says which stages it has, and which class
computes each (`families/architecture.py`). Serve's controller imports this module, so keep it free of other imports.
"""

from dataclasses import dataclass

MAX_HOST_CALLS = 4  # max calls whose CPU work, before or after the GPU's, a replica runs at once


@dataclass(frozen=True)
class StageKind:
    """The settings of a stage that are the same in every architecture.

    - `max_ongoing`: max calls that a replica accepts at once. One call computes while the others wait or do their CPU work.
    - `max_queued`: max calls that may wait for a replica in each calling process.
    - `drain_seconds`: seconds that a stopping replica has to finish its calls. This must outlast its longest step.
    - `is_light`: the stage is small. A config need not mention it, so it must fit beside the stages that the config lists.
    - `offloads`: whether `offload: group` keeps its weights in RAM.
    """

    max_ongoing: int = 1
    max_queued: int = 32
    drain_seconds: float = 60
    is_light: bool = False
    offloads: bool = False


STAGES: dict[str, StageKind] = {
    "prompt_enhancer": StageKind(drain_seconds=300),
    "text_encoder": StageKind(max_ongoing=2, max_queued=64, offloads=True),
    "vae_encoder": StageKind(max_ongoing=MAX_HOST_CALLS, max_queued=64),
    "audio_encoder": StageKind(max_ongoing=2, max_queued=64, is_light=True),
    "denoiser": StageKind(max_ongoing=4, drain_seconds=300, offloads=True),
    "denoiser_2": StageKind(max_ongoing=4, drain_seconds=300, offloads=True),
    "reward": StageKind(drain_seconds=300, is_light=True),
    "upsampler": StageKind(),
    "refiner": StageKind(max_ongoing=4, drain_seconds=300, offloads=True),
    "audio_decoder": StageKind(max_ongoing=2, is_light=True),
    "vae_decoder": StageKind(max_ongoing=MAX_HOST_CALLS, drain_seconds=300),
    "optical_flow": StageKind(max_ongoing=2, max_queued=64, drain_seconds=300, is_light=True),
    "engine": StageKind(max_ongoing=64, max_queued=64),  # it only waits for other servers
}
# The approximate fraction of each stage's weights that is on the GPU at a time with `offload: group`.
RESIDENT_FRACTIONS: dict[str, float] = {name: 0.1 for name, stage in STAGES.items() if stage.offloads}
SAMPLING_STAGES = ("denoiser", "denoiser_2", "refiner")  # the stages whose memory grows with their batch
VAE_STAGES = ("vae_encoder", "vae_decoder", "reward")  # the stages whose tile size depends on their memory budget
