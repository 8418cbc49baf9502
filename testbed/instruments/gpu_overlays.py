"""Plan the shipped GPU overlays as `aiprod k8s init` does, from recorded costs: `python -m testbed.instruments.gpu_overlays`."""

import math

from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.pools import Pools, parse_gpus
from aiprod.cli.k8s.overlay_commands import warn
from aiprod.kubernetes.overlay.files import overlay_files
from aiprod.kubernetes.overlay.renderer import CONFIG_FILE, POOLS_FILE, render, write_files
from aiprod.kubernetes.overlay.site import Site
from aiprod_components.families.base import Family
from aiprod_components.stage_table import SAMPLING_STAGES, VAE_STAGES
from k8s.render import OVERLAYS
from testbed.instruments.stage_costs import recorded

GPUS = "H100:8,L4:2"
SITE = Site(database="postgresql+psycopg://", bucket="s3://aiprod-videos/artifacts")
# An overlay -> the model whose costs it takes, and the args that it serves.
MODELS = {
    "gpu": ("aiprod", {"name": "aiprod", "weights": "/models/aiprod"}),
    "gpu-ltx2": (
        "ltx2.3-distilled",
        {"name": "ltx2", "weights": "/models/LTX-2.3-distilled", "variant": "distilled"},
    ),
    "gpu-wan": ("wan2.2-t2v", {"name": "wan", "weights": "/models/Wan2.2-T2V-A14B"}),
}
# An overlay -> width, height and frames of its model's default video, and of a large usual one.
VIDEOS = {
    "gpu": ((768, 512, 97), (1280, 704, 121)),
    "gpu-ltx2": ((1536, 1024, 121), (1920, 1088, 121)),
    "gpu-wan": ((832, 480, 81), (1280, 720, 81)),
}


def costs_of_overlay(overlay: str) -> Costs:
    """Return the default video's seconds, with memory for the large one and a budget of LoRAs.

    Working memory is taken to grow with the pixels, which is generous for a VAE with tiles.
    """
    name, args = MODELS[overlay]
    default, large = VIDEOS[overlay]
    record = recorded(name).model_dump()
    (model,) = record["models"]
    model.update(args=args, video="x".join(map(str, large)))
    for variant in model["variants"]:
        for stage, cost in variant["stages"].items():
            if stage in SAMPLING_STAGES:
                cost["loras"] = Family.lora_gpu_bytes * len(cost["networks"])
                cost["host_loras"] = Family.lora_host_bytes
            if stage in (*SAMPLING_STAGES, *VAE_STAGES, "upsampler"):
                for way in cost["ways"]:
                    way["working"] *= math.prod(large) / math.prod(default)
    return Costs.model_validate(record)


def planned(overlay: str) -> dict[str, str]:
    """Return an overlay's Serve config and pools. Its stores are in components/environment."""
    costs = costs_of_overlay(overlay)
    given = Pools(pools=parse_gpus(GPUS))
    files = overlay_files(plan_layout(costs, given.pools, form="pools"), SITE, given)
    return {file: files[file] for file in (CONFIG_FILE, POOLS_FILE)}


if __name__ == "__main__":
    for each in MODELS:
        write_files(OVERLAYS / each, planned(each))
        render(OVERLAYS / each, warn=warn)
