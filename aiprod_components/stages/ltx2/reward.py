"""Choose between LTX-2's drafts with a reward model."""

from typing import Any, ClassVar

from aiprod_components.stages.ltx2.vae_decoder import LTX2VAEDecoder
from aiprod_components.stages.reward import Reward


class LTX2Reward(Reward):
    decoder: ClassVar[Any] = LTX2VAEDecoder
