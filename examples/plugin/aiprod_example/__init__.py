"""Declare the plugin. Every process of the server imports this module, so code that needs torch is named by its path."""

from dataclasses import replace
from pathlib import Path

from pydantic import BaseModel, Field

from aiprod.plugins import Clip, Graph, Pipeline, Plugin, Sampler, Stage, VideoShape


class Fields(BaseModel):
    enlarge: int = Field(default=1, ge=1, le=4, description="Make the frames this many times as wide and high.")
    logo: str | None = Field(default=None, pattern=r"^[a-z0-9-]+$", description="The name of a logo for the top left corner.")
    soften: float = Field(default=0.0, ge=0, le=1, description="How far to lower the contrast of the latents.")
    title: str = Field(default="", max_length=200, description="A title for the metadata of an mp4.")


class Options(BaseModel):
    logos: Path | None = None  # a folder with NAME.png for each logo


def enlarged(video: VideoShape, fields: Fields) -> VideoShape:
    return replace(video, width=video.width * fields.enlarge, height=video.height * fields.enlarge)


def wan_then_detail(graph: Graph) -> Clip:
    """Wan makes a small clip, and the request's model redraws it in detail."""
    video = graph.video
    sketch = graph.generate("wan", graph.prompt, size="64x64", num_frames=video.num_frames, fps=video.frame_rate, num_inference_steps=2)
    size = f"{video.width}x{video.height}"
    return graph.generate(f"{graph.model}/ic_lora", graph.prompt, reference_video=sketch, control="detail", size=size)


def quadratic(steps: int, *, shift: float) -> list[float]:
    return [(1 - step / steps) ** 2 for step in range(steps + 1)]


plugin = Plugin(
    fields=Fields,
    options=Options,
    stages=[
        Stage("softener", "aiprod_example.stages:Softener", takes="latents", when=lambda fields: fields.soften > 0),
        Stage("enlarger", "aiprod_example.stages:Enlarger", takes="frames", when=lambda fields: fields.enlarge > 1, shape=enlarged),
        Stage("logo", "aiprod_example.stages:Logo", takes="frames", when=lambda fields: fields.logo is not None),
        Stage("titler", "aiprod_example.stages:Titler", takes="file", when=lambda fields: bool(fields.title)),
    ],
    pipelines=[Pipeline("wan_then_detail", wan_then_detail)],
    schedulers={"quadratic": quadratic},
    samplers={"midpoint": Sampler("aiprod_example.sampling:midpoint", evaluations=2)},
    guiders={"fading": "aiprod_example.sampling:fading"},
)
