"""Folders of untuned pipelines, and their frames from AIPROD and from diffusers' own call."""

import hashlib
import io
from functools import cache

import diffusers
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.devices.detection import CPU
from aiprod_components.local import LocalStages, run_plan
from aiprod_components.media.decode import decode_video
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from testbed.models.tiny_untuned import GuardrailStandIn, write_untuned
from testbed.references.aligned import align_weights
from tests.support.bodies import footage, image_url, video_url

SIDE = 32
SEED = 7
PROMPT = "a red ball"
SIZE = {"height": SIDE, "width": SIDE}
ASKED = {"size": f"{SIDE}x{SIDE}", "seed": SEED, "num_inference_steps": 2}
IMAGE = Image.fromarray(np.random.default_rng(0).integers(0, 256, (SIDE, SIDE, 3), dtype=np.uint8))


def sent_image():
    IMAGE.save(file := io.BytesIO(), "PNG")
    return image_url(file.getvalue())


def sent_clip(num_frames, side=SIDE):
    return video_url(footage(side, side, num_frames=num_frames))


def clip(num_frames, side=SIDE):
    """Return the frames of `sent_clip`."""
    return [Image.fromarray(frame.numpy()) for frame in decode_video(footage(side, side, num_frames=num_frames))]


@pytest.fixture(scope="session")
def untuned(tmp_path_factory):
    """`untuned("cosmos")` is a model's folder, to be read and not written to."""

    @cache
    def folder_of(name):
        write_untuned(name, folder := tmp_path_factory.mktemp("untuned") / name)
        return folder

    return folder_of


@pytest.fixture
def guardrail(monkeypatch):
    for module in ("pipeline_cosmos_text2world", "pipeline_cosmos2_video2world"):
        monkeypatch.setattr(f"diffusers.pipelines.cosmos.{module}.CosmosSafetyChecker", GuardrailStandIn)


class Served:
    """A folder's model, which reads bodies as the API does and runs them in this process."""

    def __init__(self, folder, **args):
        self.family = make_family("model", weights=str(folder), **{"precision": "float32", **args})
        self.reader = RequestReader({"model": self.family})
        self.stages = LocalStages(self.family, device=CPU)

    def read(self, body):
        return self.reader.read(Body(ASKED | body, is_json=True))

    def make(self, body, **options):
        return run_plan(self.read(body).plan, stages=self.stages, **options)


def load(folder, dtype=torch.float32):
    pipeline = diffusers.DiffusionPipeline.from_pretrained(folder, dtype=dtype)
    align_weights(*pipeline.components.values())
    pipeline.set_progress_bar_config(disable=True)
    return pipeline


def frames_of(pipeline, **arguments):
    """Return the frames of diffusers' own call, as its PIL images have them."""
    arguments = {"num_inference_steps": 2, **SIZE, **arguments}
    (images,) = pipeline(generator=torch.Generator().manual_seed(SEED), output_type="pil", **arguments).frames
    frames = np.stack(images)
    assert len(np.unique(frames)) > 16, "plain frames would be equal whatever is computed"
    return frames


def digest_of(frames):
    return hashlib.sha256(frames.tobytes()).hexdigest()
