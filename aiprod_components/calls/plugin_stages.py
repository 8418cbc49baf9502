"""Define the call to a plugin's stage."""

from dataclasses import dataclass
from typing import Any

from aiprod_components.calls.costs import FLOAT32_BYTES, PIXELS_PER_MP4_BYTE
from aiprod_components.calls.decoding import DecodeVideo
from aiprod_components.declarations import FRAMES, LATENTS
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import NPY, LatentGrid, VideoShape


@dataclass(frozen=True)
class RunPluginStage(Call[Any]):
    """Let a plugin's stage change latents, frames or a file.

    - `name`, `takes` and `cost` are those of the stage's declaration.
    - `source` is the input, a video of the shape `given`. The result has the shape `video`.
    - `fields` are the plugin's request fields, as JSON.
    - `encoding` is set for the last stage on frames, which encodes its frames as they come. It has the audio and the
      container, and no clips. An earlier stage on frames returns them raw.
    """

    name: str
    takes: str
    cost: float
    source: Input[Any]
    given: VideoShape
    video: VideoShape
    fields: str
    prompt: str
    seed: int
    encoding: DecodeVideo | None = None

    @property
    def stage(self) -> str:  # pyright: ignore[reportIncompatibleVariableOverride] - other calls have one stage for their class
        return self.name

    @property
    def token_cost(self) -> float:  # pyright: ignore[reportIncompatibleVariableOverride]
        return self.cost

    def work(self, grid: LatentGrid) -> Work:
        tokens = max(grid.tokens_of(self.given), 1)
        if self.takes == LATENTS:
            return Work(1, tokens, tokens * grid.channels * FLOAT32_BYTES)
        is_raw = self.takes == FRAMES and (self.encoding is None or self.encoding.container == NPY)
        return Work(1, tokens, 3 * self.video.pixels if is_raw else self.video.pixels // PIXELS_PER_MP4_BYTE)
