"""Generate the training data of the miniature's reward model, a network that scores drafts.

The data are drafts (videos of stage 1) that the miniature has made. Their labels come from the judge (see `judge/`),
which measures a clip's objects by fixed rules.
"""

from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import cast

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod.training.engine.loop import step_rng
from aiprod.training.miniature.dataset import FRAME_RATE, scenes_from_seeds
from aiprod.training.miniature.judge.background import read_background
from aiprod.training.miniature.judge.reader import UNEXPLAINED_DISTANCE
from aiprod.training.miniature.judge.segmentation import downscale_frames, find_objects, keep_largest_blob
from aiprod.training.miniature.judge.tracker import match_shapes, track_objects
from aiprod.training.miniature.latent_cache import load_or_sample
from aiprod.training.miniature.quality.examiner import Examiner, judge_clip
from aiprod.training.miniature.world.captions import Caption, write_caption
from aiprod.training.miniature.world.scenes import SHAPES, SceneMix
from aiprod_components.architectures import make_family
from aiprod_components.calls import Denoise
from aiprod_components.local import NoProgress
from aiprod_components.media.frames import to_bytes
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill

DRAFTS_PER_FILE = 8  # drafts that are generated together, and cached in one file


@dataclass(frozen=True)
class LabelledDrafts:
    """Holds drafts with the judge's labels. The fields' names are the keys of the cache files."""

    frames: UInt8[Tensor, "N T H W 3"]
    cover: UInt8[Tensor, "N T H W"]  # how much of each pixel the main object covers, from 0 to 255
    faults: Float[Tensor, "N T F"]  # each frame's score for F kinds of defect, such as a wrong outline, from 0 to 1; see `measure_frames`
    right: Float[Tensor, " N"]  # fraction of the caption's attributes that each draft shows correctly


@dataclass(frozen=True)
class DraftSet:
    """Specifies a series of drafts. Its `repr` is hashed into the names of the cache files."""

    first: int  # seed of the first scene
    each: int  # drafts per scene
    steps: int  # sampler steps per draft

    def caption(self, row: int) -> Caption:
        """Return the caption of the draft with the index `row`."""
        seed = self.first + row // self.each
        scene = scenes_from_seeds([seed], mix=SceneMix())[0]
        return write_caption(scene, language="en", rng=step_rng(13, seed))  # 13 is an arbitrary, fixed seed for the wording


def open_drafts(folder: Path, draft_set: DraftSet, *, count: int, weights: Path) -> LabelledDrafts:
    """Read the first `count` drafts from `folder`. Missing drafts are made by the miniature with `weights`, and labelled."""
    examiner = Examiner(make_family("miniature", weights=str(weights)))  # runs the miniature's stages in this process

    def make(rows: range) -> dict[str, Tensor]:
        return label_drafts(_make_drafts(examiner, draft_set, rows), [draft_set.caption(row) for row in rows])

    return LabelledDrafts(**load_or_sample(folder / "drafts", draft_set, make, count=count, batch=DRAFTS_PER_FILE, weights=weights))


@torch.inference_mode()
def _make_drafts(examiner: Examiner, draft_set: DraftSet, rows: range) -> UInt8[Tensor, "N T H W 3"]:
    family = examiner.family

    def call_of(row: int) -> Denoise:
        record = {"prompt": draft_set.caption(row).text, "seed": draft_set.first + row, "num_inference_steps": draft_set.steps}
        prompt, draft, *_ = parse_request(record, family=family).plan(family).steps
        return cast(Denoise, fill(draft.call, {prompt.name: examiner.stages[prompt.stage_id].run(prompt.call, NoProgress())}))

    return torch.cat([to_bytes(examiner.vae.decode(draft)) for draft in examiner.denoise(map(call_of, rows)).split(1)])


def label_drafts(clips: UInt8[Tensor, "N T H W 3"], captions: list[Caption]) -> dict[str, Tensor]:
    """Return the fields of `LabelledDrafts`."""
    cover, faults = (torch.stack(part) for part in zip(*map(measure_frames, clips), strict=True))
    right = [fmean(judge_clip(clip, caption).right.values()) for clip, caption in zip(clips, captions, strict=True)]
    return {"frames": clips, "cover": (255 * cover).round().byte(), "faults": faults, "right": torch.tensor(right)}


def measure_frames(frames: UInt8[Tensor, "T H W 3"]) -> tuple[Float[Tensor, "T H W"], Float[Tensor, "T F"]]:
    """Return how much of each pixel the main object covers, and each frame's defects from 0 to 1.

    The defects are the wrong pixels of its outline, the pixels of no known colour, and its distance from each shape. Without an
    object all are 1.
    """
    pixels = downscale_frames(frames)
    background = read_background(pixels, t=torch.arange(len(frames)) / FRAME_RATE)
    masks, unexplained = ([], pixels) if background.defect else find_objects(pixels, background)
    if not masks:
        return torch.zeros(pixels.shape[:3]), torch.ones(len(frames), 2 + len(SHAPES))
    (track,) = track_objects(masks[:1])
    stray = (unexplained > UNEXPLAINED_DISTANCE).sum((1, 2)) / track.visible_area.clamp(min=20)
    faults = torch.column_stack([track.wrong_pixel_fraction, stray, match_shapes(keep_largest_blob(masks[0].alpha)).distances])
    return masks[0].alpha, faults.nan_to_num(1.0).clamp(0, 1)
