"""List all stages, roughly in the order in which they run, with their default queue sizes and timeouts.

Calls, deployments and `serve_config.yaml` use these names. Each architecture says which stages it has, and which class
computes each (`families/architecture.py`). Serve's controller imports this module, so keep it free of other imports.
"""

from dataclasses import dataclass

MAX_HOST_CALLS = 4  # max calls for which a replica does CPU work at once (preparing or finishing them)


@dataclass(frozen=True)
class StageKind:
    """The settings of a stage that are the same in every architecture.

    - `max_ongoing`: max calls that a replica accepts at once. One call computes while the others wait or do their CPU work.
    - `max_queued`: max calls that may wait for a replica in each calling process.
    - `drain_seconds`: seconds that a stopping replica has to finish its calls. This must outlast its longest step.
    - `is_light`: whether the stage is small. It then reserves almost no CPU, and a serve config need not list it.
      So a light stage must fit into the resources that the listed stages leave free.
    - `offloads`: whether the option `offload: group` keeps the stage's weights in RAM.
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
    # The low-noise transformer of Wan 2.2, if it is served as a separate stage.
    "denoiser_2": StageKind(max_ongoing=4, drain_seconds=300, offloads=True),
    "reward": StageKind(drain_seconds=300, is_light=True),  # scores drafts, to choose the best one
    "upsampler": StageKind(),
    "refiner": StageKind(max_ongoing=4, drain_seconds=300, offloads=True),
    "audio_decoder": StageKind(max_ongoing=2, is_light=True),
    "vae_decoder": StageKind(max_ongoing=MAX_HOST_CALLS, drain_seconds=300),
    "optical_flow": StageKind(max_ongoing=2, max_queued=64, drain_seconds=300, is_light=True),
    "engine": StageKind(max_ongoing=64, max_queued=64),  # sends calls to remote servers, and only waits for them
}
# The approximate fraction of each stage's weights that is on the GPU at a time with `offload: group`.
RESIDENT_FRACTIONS: dict[str, float] = {name: 0.1 for name, stage in STAGES.items() if stage.offloads}
SAMPLING_STAGES = ("denoiser", "denoiser_2", "refiner")  # the stages whose memory grows with their batch
VAE_STAGES = ("vae_encoder", "vae_decoder", "reward")  # the stages whose tile size depends on their memory budget
