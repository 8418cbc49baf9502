"""Let a language model rewrite prompts. When its answer cannot be used, the prompt stays as it is, with a warning."""

import logging
from typing import cast

import torch
from jaxtyping import Int
from torch import Tensor

from aiprod_components.calls import MAX_ENHANCED_TOKENS, EnhancePrompt
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.families.base import Family
from aiprod_components.models.text.language_model import load_language_model
from aiprod_components.models.text.prompt_sections import FORMS
from aiprod_components.models.text.prompt_style import (
    as_plain_text,
    find_answer_error,
    make_instruction,
    read_answer,
    repair_answer,
    shorter_forms,
)
from aiprod_components.stages.base import Progress
from aiprod_components.stages.shared_networks import HelperModel, load_once
from aiprod_components.values import UnenhancedPrompt

log = logging.getLogger(__name__)


class PromptEnhancer:
    """The prompt enhancer stage.

    Raises InvalidRequestError if the family has no language model, and CheckpointError if the model cannot be loaded.
    """

    def __init__(self, family: Family, *, device: torch.device) -> None:
        folder = family.language_model()
        # Stages of one process that use the same folder share one copy of the model.
        self._model = load_once(HelperModel(folder), lambda: load_language_model(folder).to(device), device=device)
        self._family = family
        self._max_bytes = family.limits.max_prompt_bytes
        # The format that the video model requires of prompts, as a set of sections. None: it takes plain sentences.
        self._form = None if family.prompt_form is None else FORMS[family.prompt_form]

    def run(self, call: EnhancePrompt, progress: Progress) -> str:
        """Return the enhanced prompt. If the language model fails, return the original prompt, so that the video is still generated."""
        prompt = cast(str, call.prompt)
        earlier_prompts = cast(tuple[str, ...], call.before)  # the prompts of a long video's earlier chunks
        try:
            enhanced, problem = self._enhance(prompt, earlier_prompts, progress)
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            enhanced = prompt
            problem = "the device is out of memory"
        progress.advance(MAX_ENHANCED_TOKENS, MAX_ENHANCED_TOKENS)  # report 100%, even after a shorter answer
        if problem is None:
            return enhanced
        log.warning("prompt not enhanced: %s", problem)
        unchanged = UnenhancedPrompt(prompt)
        unchanged.warning = f"a prompt was used as it is, since the language model gave no answer that can be used: {problem}"
        return unchanged

    def _enhance(self, prompt: str, before: tuple[str, ...], progress: Progress) -> tuple[str, str | None]:
        """Return a pair: the rewritten prompt, and the reason why it is unusable (None if it is usable)."""
        if self._form is not None and self._form.is_met_by(prompt):
            return prompt, None
        tokens, max_tokens = self._instruction(prompt, before)
        if max_tokens == 0:
            return prompt, f"the instruction of {tokens.shape[1]} tokens leaves no room for an answer"
        answer = self._model.answer(tokens, max_tokens=max_tokens, watch=lambda written: progress.advance(written, MAX_ENHANCED_TOKENS))
        if not answer.is_finished:
            return prompt, "the answer repeats itself" if answer.is_looping else f"the answer did not end within {max_tokens} tokens"
        if self._form is not None:
            enhanced = self._form.read_answer(answer.text, prompt=prompt)
            return enhanced, None if enhanced else "it describes no scene"
        whole = read_answer(answer.text, prompt=prompt) or repair_answer(answer.text, prompt=prompt)
        fitting = (text for text in shorter_forms(whole) if len(text.encode()) <= self._max_bytes and not self._family.truncation(text))
        enhanced = next(fitting, whole)
        return enhanced, find_answer_error(enhanced, prompt=prompt, max_bytes=self._max_bytes) or self._family.truncation(enhanced)

    def _instruction(self, prompt: str, before: tuple[str, ...]) -> tuple[Int[Tensor, "1 S"], int]:
        """Return the instruction's tokens and how many the answer can have. The oldest earlier prompts are dropped to make room."""
        while True:
            if self._form is None:
                instruction = make_instruction(prompt, before=before, max_bytes=self._max_bytes)
            else:
                instruction = self._form.make_instruction(prompt)
            tokens = self._model.encode(instruction if self._model.chats else as_plain_text(instruction))
            context = self._model.tokens_left_after(tokens)
            max_tokens = MAX_ENHANCED_TOKENS if context is None else min(context, MAX_ENHANCED_TOKENS)
            if max_tokens == MAX_ENHANCED_TOKENS or not before:
                return tokens, max_tokens
            before = before[1:]
