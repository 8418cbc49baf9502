"""Make videos with the flow guidance of AIPROD v2's specification, which the report compares with control `flow`.

flow -> 256 features on the latent grid -> attended by the draft's latents -> (1 - share) latents + share attended -> stage 2

The specification names no training for its linear maps, so they are random.
"""

from dataclasses import replace
from typing import Any

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor
from torch.nn.functional import adaptive_avg_pool3d, scaled_dot_product_attention

from aiprod_components.lab.quality.examiner import Examiner
from aiprod_components.local import NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill

WIDTH, SHARE = 256, 0.5


def blend(latents: Float[Tensor, "B C T H W"], flow: Float[Tensor, "B F 2 Y X"]) -> Float[Tensor, "B C T H W"]:
    _, channels, frames, height, width = latents.shape
    generator = torch.Generator().manual_seed(0)
    enter, query, leave = (torch.randn(i, o, generator=generator) * i**-0.5 for i, o in ((2, WIDTH), (channels, WIDTH), (WIDTH, channels)))
    on_grid = adaptive_avg_pool3d(rearrange(flow, "b f xy y x -> b xy f y x"), (frames, height, width))
    features, tokens = (rearrange(volume, "b c t h w -> b (t h w) c") for volume in (on_grid, latents))
    attended = scaled_dot_product_attention(tokens @ query, features @ enter, features @ enter) @ leave
    return torch.lerp(latents, rearrange(attended, "b (t h w) c -> b c t h w", t=frames, h=height), SHARE)


def blended_video(examiner: Examiner, record: dict[str, Any], *, flow: Float[Tensor, "B F 2 Y X"]) -> UInt8[Tensor, "T H W 3"]:
    """Return the frames of a request whose draft is blended with this flow."""
    plan, results = parse_request(record, family=examiner.family).plan(examiner.family), dict[str, Any]()
    for step in plan.steps:
        made = examiner.stages[step.place].run(fill(step.call, results), NoProgress())
        results[step.name] = replace(made, video=blend(made.video, flow)) if step.name == "draft" else made
    return decode_video(results[plan.output].data)
