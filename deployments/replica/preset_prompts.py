"""Encode preset prompts before any request needs them, and cache their embeds in the replica's RAM.

Preset prompts are those that the server's operator lists in the config.
"""

import logging
from collections.abc import Sequence
from typing import Any

from aiprod_components.calls import EncodePrompt
from aiprod_components.local import NoProgress
from aiprod_components.plan import Call
from deployments.replica.weight_swap import SwappableStage

log = logging.getLogger(__name__)


class PresetPrompts:
    """Caches the embeds of preset prompts, keyed by the weights' fingerprint and the text encoder's call.

    A `SwappableStage` is a holder whose weights can be replaced. Its attribute `stage` is the loaded text encoder.
    """

    def __init__(self, stage: SwappableStage) -> None:
        self._stage = stage
        self._embeds: dict[tuple[str, EncodePrompt], Any] = {}

    def choose(self, prompts: Sequence[str]) -> list[EncodePrompt]:
        """Set the preset prompts, and return the calls whose embeds are not cached yet. Pass each call to `encode`.

        The embeds of all other prompts are dropped. Each prompt has one call without a negative prompt.
        If the family uses guidance, each prompt has a second call, with the family's negative prompt.
        """
        stage = self._stage
        family = self._stage.family
        if family.signature is not None and prompts:
            log.warning("prompts of %s are not encoded ahead: on the generic path, their embeds depend on the whole request", family.name)
            return []
        is_guided = family.sampling.guidance.scale != 1 and "negative_prompt" not in family.unsupported_fields
        negatives = (None, family.sampling.negative_prompt) if is_guided else (None,)
        calls = [EncodePrompt(prompt, negative) for prompt in prompts for negative in negatives]
        cached = {call: self.find(call) for call in calls}
        self._embeds = {(stage.fingerprint, call): embeds for call, embeds in cached.items() if embeds is not None}
        return [call for call in dict.fromkeys(calls) if self.find(call) is None]

    def encode(self, call: EncodePrompt) -> None:
        """Encode a prompt and cache its embeds. Call this method in the stage's thread."""
        self._embeds[self._stage.fingerprint, call] = self._stage.stage.run(call, NoProgress())

    def find(self, call: Call[Any], *, fingerprint: str | None = None) -> Any:
        """Return a call's cached embeds for the weights with this fingerprint (default: the current weights), or None."""
        return self._embeds.get((fingerprint or self._stage.fingerprint, call)) if isinstance(call, EncodePrompt) else None
