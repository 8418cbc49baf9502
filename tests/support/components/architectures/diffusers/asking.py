"""Make the frames for a client's request body with the stages, and with one of diffusers' pipelines for comparison."""

import base64
import hashlib
import io
import json

import diffusers
import numpy as np
import torch
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.media.output.encode import encode_chunks
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from testbed.references.aligned import align_weights
from tests.support.bodies import image_url
from tests.support.small_videos import run_steps

PROMPT, SEED = "a red ball", 7


class Served:
    """A model in float32, unless its args say otherwise, which is asked for its smallest videos."""

    def __init__(self, folder, **args):
        self.family = family = make_family("it", weights=str(folder), **{"precision": "float32"} | args)
        self.reader, self.stages = RequestReader({"it": family}), LocalStages(family, device=torch.device("cpu"))
        self.side = family.limits.min_side
        self.frames = min(max(family.grid.frames_in(2), family.limits.min_frames), family.limits.max_frames)

    def read(self, **fields):
        body = {"prompt": PROMPT, "seed": SEED, "size": f"{self.side}x{self.side}", "num_frames": self.frames} | fields
        return self.reader.read(parse_json(json.dumps({name: value for name, value in body.items() if value is not None}).encode()))

    def call(self, **fields):
        return next(step.call for step in self.read(**fields).plan.steps if step.name == "draft")

    def make(self, **fields):
        return run_plan(self.read(**fields).plan, stages=self.stages).frames_digest

    def latents(self, **fields):
        return run_steps(self.read(**fields).plan, self.stages)["draft"].open(torch.device("cpu"))[0][0]

    def whole(self, kind=diffusers.DiffusionPipeline):
        pipeline = kind.from_pretrained(self.family.folder)
        align_weights(*pipeline.components.values())
        pipeline.set_progress_bar_config(disable=True)
        return pipeline

    def drawn(self, pipeline, *, finish=lambda frames: frames, **arguments):
        """Return the digest of the frames that diffusers makes at the same size and seed, after `finish`."""
        shape = {"height": self.side, "width": self.side} | ({"num_frames": self.frames} if self.family.limits.max_frames > 1 else {})
        pipeline.vae.requires_grad_(False)  # see Apart.whole
        made = pipeline(prompt=PROMPT, generator=torch.Generator().manual_seed(SEED), output_type="np", **shape, **arguments)[0][0]
        made = made[-self.frames :] if made.ndim == 4 else made  # CogVideoX may begin with three frames more
        return hashlib.sha256(finish((made * 255).round().astype("uint8")).tobytes()).hexdigest()


def pattern(side, *, shift=0):
    y, x = np.mgrid[:side, :side]
    return Image.fromarray(((np.stack([x * 3, y * 5, (x + y) * 2], axis=-1) + shift) % 256).astype("uint8"))


def sent(image):
    image.save(file := io.BytesIO(), "PNG")
    return image_url(file.getvalue())


def sent_video(images, *, fps=16.0):
    pixels = torch.from_numpy(np.stack([np.array(each.convert("RGB")) for each in images]))[None]
    return {"video_url": f"data:video/mp4;base64,{base64.b64encode(encode_chunks([pixels], frame_rate=fps)).decode()}"}
