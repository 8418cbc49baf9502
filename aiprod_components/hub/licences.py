"""List the licences of the catalogue's models, with their limits on who may use the weights.

docs/models/models.md, "Licences", says where each summary comes from.
"""

from dataclasses import dataclass, replace


@dataclass(frozen=True)
class Licence:
    """A licence, and where to read it. `limits` summarises its restrictions, and is empty only for open-source licences."""

    name: str
    url: str
    limits: tuple[str, ...] = ()

    def __str__(self) -> str:
        limits = "; ".join(self.limits) or "open source"
        return f"{self.name} ({limits}): {self.url}"


APACHE = Licence("Apache-2.0", "https://www.apache.org/licenses/LICENSE-2.0")
MIT = Licence("MIT", "https://opensource.org/license/mit")
TENCENT = Licence(
    "Tencent Hunyuan Community",
    "https://github.com/Tencent-Hunyuan/HunyuanVideo-1.5/blob/main/LICENSE",
    (
        "not for the EU, the UK or South Korea",
        "over 100 million monthly users at the model's release need a separate licence",
    ),
)
MINIMAX_H3 = Licence(
    "MiniMax H3 Community",
    "https://github.com/MiniMax-AI/MiniMax-H3/blob/main/LICENSE",
    ("not for the EU, the UK, South Korea or the USA", "over US$20 million of yearly revenue need a written authorisation"),
)
LTX_20 = Licence(
    "LTX-2 Community",
    "https://huggingface.co/Lightricks/LTX-2",
    ("reported to need a paid licence from US$10 million of yearly revenue",),
)
LTX_23 = replace(LTX_20, url="https://huggingface.co/Lightricks/LTX-2.3")
LTX_25 = replace(LTX_20, url="https://huggingface.co/Lightricks/LTX-2.5-Diffusers")
JOYAI_ECHO = Licence(
    "LTX-2 Community; non-commercial",
    "https://github.com/jd-opensource/JoyAI-Echo#license",
    ("for research and non-commercial use only", "its text encoder, Gemma 3, is gated and has its own terms"),
)
LTX_VIDEO = Licence(
    "LTX-Video Open Weights",
    "https://huggingface.co/Lightricks/LTX-Video",
    ("has its own terms, which are not summarised here",),
)
SKYWORK = Licence(
    "Skywork Community",
    "https://github.com/SkyworkAI/SkyReels-V2/blob/main/LICENSE.txt",
    ("allows commercial use on its own terms, which are not summarised here",),
)
COGVIDEOX = Licence(
    "CogVideoX",
    "https://github.com/THUDM/CogVideo/blob/main/MODEL_LICENSE",
    ("commercial use needs a registration", "over 1 million visits a month need a separate licence"),
)
FLUX_1 = Licence(
    "FLUX non-commercial; gated",
    "https://github.com/black-forest-labs/flux/blob/main/model_licenses/LICENSE-FLUX1-dev",
    ("not for commercial or production use",),
)
FLUX_2 = replace(FLUX_1, url="https://github.com/black-forest-labs/flux2/blob/main/model_licenses/LICENSE-FLUX-DEV")
