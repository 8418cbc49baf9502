"""Look up the stages that `graph.py` declares by their names, which calls, deployments and `serve_config.yaml` use.

Serve's controller imports this module, so keep it free of slow imports.
"""

from aiprod_components.declarations import PLUGIN_POOL, Pool
from aiprod_components.graph import BUILT_IN
from aiprod_components.graph import MAX_HOST_CALLS as MAX_HOST_CALLS

# The built-in stages. A family may have more, from its plugins: `stages_of` lists them all.
STAGES: dict[str, Pool] = {stage.name: stage.pool for stage in BUILT_IN.stages}
# The approximate fraction of each stage's weights that is on the GPU at a time with `offload: group`.
RESIDENT_FRACTIONS: dict[str, float] = {name: 0.1 for name, stage in STAGES.items() if stage.offloads}
SAMPLING_STAGES = ("denoiser", "denoiser_2", "refiner")  # the stages whose memory grows with their batch
VAE_STAGES = ("vae_encoder", "vae_decoder", "reward")  # the stages whose tile size depends on their memory budget


def pool_of(stage: str) -> Pool:
    """Return the defaults of a stage's deployment. All stages of plugins have the same."""
    return STAGES.get(stage, PLUGIN_POOL)
