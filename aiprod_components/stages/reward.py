"""Choose the best of a prompt's drafts (candidate videos): decode each, and score its frames with a reward model."""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import chain
from typing import Protocol, cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.calls import ChooseByReward, DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.models.reward import RewardHead
from aiprod_components.stages import make_stage
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_reward import VideoReward
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape


class Scorer(Protocol):
    """A reward model."""

    def frames_of(self, video: VideoShape) -> list[int]:
        """Return the numbers of the frames that the model scores."""
        ...

    def score(self, frames: UInt8[Tensor, "T H W 3"], prompt: str) -> float:
        """Score these frames from 0 to 1."""
        ...


class Reward:
    """The reward stage.

    If `family.reward` names a folder, the scorer is the published model VideoReward, loaded from that folder.
    Otherwise the scorer is the family's own network named `reward`.
    """

    def __init__(self, family: Family, *, device: torch.device) -> None:
        # Drafts are decoded for scoring only, so they get no watermark. The full VAE decodes them, not the tiny decoder.
        self._decoder: VideoDecoder = make_stage("vae_decoder", replace(family, watermark=None, tiny_decoder=None), device=device)
        self._scorer: Scorer = (
            # The first "reward" names the stage, and the second names the network.
            cast(RewardHead, load_shared(family, "reward", "reward", device=device))
            if family.reward is None
            else VideoReward(family.reward, device=device)
        )

    def working_bytes(self, call: ChooseByReward) -> float | None:
        # The GPU memory that a call needs is that of decoding one draft.
        return self._decoder.working_bytes(DecodeVideo(call.drafts[:1], call.video))

    @torch.inference_mode()
    def run(self, call: ChooseByReward, progress: Progress) -> Latents:
        """Return the draft with the highest score. A draft that an earlier call has scored is not scored again."""
        drafts = cast(tuple[Latents, ...], call.drafts)
        scored = [draft for draft in drafts if draft.score is not None]
        unscored = [draft for draft in drafts if draft.score is None]
        for index, draft in enumerate(unscored):
            frames = self._frames(draft, call.video, _DraftProgress(progress, index, len(unscored)))
            scored.append(replace(draft, score=self._scorer.score(frames, cast(str, call.prompt))))
        return max(scored, key=lambda draft: draft.score or 0.0)

    def _frames(self, draft: Latents, video: VideoShape, progress: Progress) -> UInt8[Tensor, "T H W 3"]:
        """Decode a draft piece by piece, and keep only the frames that the scorer looks at."""
        wanted = self._scorer.frames_of(video)
        decoded: Iterator[Tensor] = chain.from_iterable(part[0] for part in self._decoder.frames(DecodeVideo((draft,), video), progress))
        selected = {number: frame.clone() for number, frame in enumerate(decoded) if number in wanted}
        return torch.stack([selected[number] for number in wanted])


@dataclass(frozen=True)
class _DraftProgress:
    """Reports the progress of decoding draft number `index` as a part of the progress of all `drafts`."""

    progress: Progress
    index: int
    drafts: int

    def advance(self, done: int, total: int) -> None:
        self.progress.advance(self.index * total + done, self.drafts * total)
