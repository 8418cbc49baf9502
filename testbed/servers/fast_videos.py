"""Ask each server for fast videos, which skip passes and have a tiny decoder, and count what it has left out."""

import math
import re
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from statistics import mean

import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import MAGNITUDES_FOLDER
from aiprod_components.families.magnitudes import Magnitudes, format_tables, shipped_tables
from aiprod_components.models.tiny_decoder import TinyDecoder, write_tiny_decoder
from aiprod_components.models.tiny_decoder_file import TinyDecoderConfig
from testbed.models.wide_wans import PASSES, Fields, Model
from testbed.servers.programs import Fast

TAEHV_WIDTHS = (256, 128, 64, 64)  # of the published taew2_1 and taew2_2
ANY_CHANGE = 0.99  # a threshold of SGLang's cache that the changes between two steps stay below
CACHE_LOG = {"CACHE_DIT_LOG_LEVEL": "debug"}
# In that log, a whole pass sets what its later blocks have added, and a skipped one gets it.
CACHE_USE = re.compile(r"\b(get|set) \S*Bn_residual_buffer")


def write_tiny(weights: Path) -> Path:
    """Return a file with the published layout of the model's TAEHV and random weights. It is written once, beside the model's folder."""
    latents = make_family("wan", weights=str(weights)).tiny_decoder_format
    assert latents is not None, "TAEHV is published for Wan's VAEs"
    file = weights.with_name(f"{latents.name}.safetensors")
    if not file.exists():
        torch.manual_seed(0)
        write_tiny_decoder(TinyDecoder(TinyDecoderConfig("base", latents.grid, TAEHV_WIDTHS)), file)
    return file


def write_table(folder: Path, model: Model) -> Path | None:
    """Write the published table of magnitudes for a video with fewer steps than it serves, or return None for any other.

    Each step gets the nearest one of the table, as in its authors' code.
    """
    table = _published_table(model)
    if model.video.steps >= table.min_steps:
        return None
    places: list[int] = torch.linspace(0, table.steps - 1, max(model.video.steps, 2)).round().long().tolist()
    shortened = {name: tuple(getattr(table, name)[place] for place in places) for name in ("conditional", "unconditional")}
    file = folder / "magnitudes.json"
    file.write_text(format_tables([table.model_copy(update=shortened)]), encoding="utf-8")
    return file


def _published_table(model: Model) -> Magnitudes:
    (table,) = shipped_tables(MAGNITUDES_FOLDER / f"{model.magnitudes}.json")
    return table


def acceleration_of_aiprod() -> Fast:
    return Fast({"acceleration": "regular"}, _count_in_receipts)


def _count_in_receipts(videos: Sequence[Fields]) -> float:
    """Raise RuntimeError unless each video has skipped passes, and had the tiny decoder."""
    counts: list[int] = []
    for video in videos:
        left_out = {receipt["stage"]: receipt.get("left_out", "") for receipt in video["stages"]}
        skipped = re.fullmatch(r"(\d+) of \d+ passes", left_out["denoiser"])
        if skipped is None or not left_out["vae_decoder"]:
            raise RuntimeError(f"a fast video must leave out passes and the VAE's decoder, and its receipts say {left_out}; raise --steps")
        counts.append(int(skipped[1]))
    return mean(counts)


def cache_of_sglang(log: Path, model: Model) -> Fast:
    """Ask for Cache-DiT, its one cache for both models, within the limits of AIPROD's table. By default it skips no random pass."""
    table = _published_table(model)
    steps = model.video.steps
    settings = {
        "max_warmup_steps": math.ceil(table.retention[0] * steps),
        "max_continuous_cached_steps": table.most_in_a_row,
        "residual_diff_threshold": ANY_CHANGE,
    }
    fields = {"enable_cache_dit": True, "cache_dit_params": settings, "vae_decoder": "light"}
    return Fast(fields, partial(_count_in_log, log, passes=PASSES * steps))


def _count_in_log(log: Path, videos: Sequence[Fields], *, passes: int) -> float:
    """Raise RuntimeError unless the cache has seen as many passes as the videos have."""
    wanted = passes * len(videos)
    uses = CACHE_USE.findall(log.read_text(encoding="utf-8", errors="replace"))[-wanted:]
    if len(uses) < wanted:
        raise RuntimeError(f"{log} shows {len(uses)} passes in SGLang's cache instead of {wanted}; install the pinned versions")
    return uses.count("get") / len(videos)
