"""Plan the shipped GPU overlays as `aiprod k8s init` does, from recorded costs: `python -m k8s.plan`."""

from aiprod_capacity.layouts.planner import plan_layout
from aiprod_capacity.pools import parse_gpus
from aiprod_cli.k8s.overlay import overlay_files
from aiprod_cli.k8s.overlay_commands import warn
from aiprod_cli.k8s.rendering import CONFIG, POOLS, render, write_files
from aiprod_cli.k8s.site import Site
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


def planned(overlay: str) -> dict[str, str]:
    """Return an overlay's Serve config and pools. Its stores are in components/environment."""
    name, args = MODELS[overlay]
    costs = recorded(name)
    model = costs.models[0].model_copy(update={"args": args})
    costs = costs.model_copy(update={"models": (model,)})
    files = overlay_files(plan_layout(costs, parse_gpus(GPUS), form="pools"), SITE)
    return {file: files[file] for file in (CONFIG, POOLS)}


if __name__ == "__main__":
    for each in MODELS:
        write_files(OVERLAYS / each, planned(each))
        render(OVERLAYS / each, warn=warn)
