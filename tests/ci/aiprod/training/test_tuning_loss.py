"""The loss of fine-tuning: given frames, noise levels, dropped captions and preserved prompts."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, cast

import pytest
import torch
from safetensors.torch import save_file

from aiprod.training.data.cache import Example
from aiprod.training.engine.adapters import Adapters
from aiprod.training.finetune.flow import ClipErrors, FlowLoss
from aiprod.training.finetune.planner import make_recipe
from aiprod.training.finetune.recipe import LossEmphasis, TuningRecipe
from aiprod_components.architectures import make_family
from aiprod_components.errors import AiprodError
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.runs import planned


class Echo:
    """Answers the true velocity of zero latents, and remembers what it was asked. Without its LoRA the answer is 0."""

    module = torch.nn.Linear(1, 1)

    def __init__(self) -> None:
        self.levels, self.prompts, self.has_lora = list[torch.Tensor](), list[PromptEmbeds](), True

    @contextmanager
    def switched_off(self) -> Iterator[None]:
        self.has_lora = False
        yield
        self.has_lora = True

    def predict(self, noisy: torch.Tensor, *, levels: torch.Tensor, prompts: list[PromptEmbeds], **_: Any) -> torch.Tensor:
        if not self.has_lora:
            return torch.zeros_like(noisy).flatten(start_dim=2).transpose(1, 2)
        self.levels.append(levels)
        self.prompts += prompts
        velocity = noisy / levels.clamp(min=1e-6) + 100 * (levels == 0)  # wrong where the frame was given
        return velocity.flatten(start_dim=2).transpose(1, 2)


PROMPTS = ("", "a zorb", "a", "a ball")  # what the first number of their embeds counts


@pytest.fixture
def flow(clips: Path, tmp_path: Path) -> tuple[FlowLoss, Echo]:
    """The objective on clips of zeros, 128 tokens each, without preserved prompts."""
    return make_flow(planned(clips, tmp_path, trigger=None, name="mine").recipe, tmp_path)


def make_flow(recipe: TuningRecipe, folder: Path, *, mask: Path | None = None) -> tuple[FlowLoss, Echo]:
    save_file({"latents": torch.zeros(1, 64, 8, 4, 4)}, folder / "zeros.safetensors")
    prompts = {text: folder / f"{number}.safetensors" for number, text in enumerate(PROMPTS)}
    for number, file in enumerate(prompts.values()):
        save_file({"embeds": torch.full((1, 3, 256), float(number)), "mask": torch.ones(1, 3, dtype=torch.bool)}, file)
    video = VideoShape(29, 64, 64, 16.0)
    examples = [Example(f"{number}", "a zorb", video, folder / "zeros.safetensors", mask=mask) for number in range(4)]
    echo, recipe = Echo(), recipe.model_copy(update={"steps": 400, "batch": 4})
    return FlowLoss(recipe, make_family("miniature"), echo, examples, prompts, cast(Adapters, echo)), echo


def test_given_frames_have_no_noise_and_are_not_in_the_loss(flow: tuple[FlowLoss, Echo]) -> None:
    objective, echo = flow
    errors = torch.cat([objective.errors(step).each for step in range(100)])
    assert errors.max() < 1e-3  # of the given frames the answer is 100 off
    levels = torch.cat(echo.levels)[:, 0, :, 0, 0]
    assert (levels[:, 0] == 0).float().mean() == pytest.approx(0.3, abs=0.07) and (levels[:, 1:] > 0).all()


def test_noise_levels_are_shifted_by_the_number_of_tokens(flow: tuple[FlowLoss, Echo]) -> None:
    objective, echo = flow
    for step in range(200):
        objective.errors(step)
    odds = torch.cat(echo.levels)[:, 0, -1, 0, 0].logit()
    shift = make_family("miniature").sampling.shift.at(128)
    assert odds.mean() == pytest.approx(shift, abs=0.1) and odds.std() == pytest.approx(1, abs=0.1)
    large = make_family("aiprod", weights="random").sampling.shift
    assert (large.at(1024), large.at(4096)) == (0.95, 2.05)


def test_a_dropped_caption_is_the_encoded_empty_prompt(flow: tuple[FlowLoss, Echo]) -> None:
    objective, echo = flow
    for step in range(100):
        objective.errors(step)
    dropped = [not prompt.embeds.any() for prompt in echo.prompts]
    assert sum(dropped) / len(dropped) == pytest.approx(0.1, abs=0.05)


def test_prompts_without_the_trigger_are_answered_as_without_the_lora(clips: Path, tmp_path: Path) -> None:
    recipe = planned(clips, tmp_path, preservation={"share": 0.4, "prompts": ["a ball"]}, given={"first_frame": 0}).recipe
    objective, echo = make_flow(recipe, tmp_path)
    errors = [objective.errors(step) for step in range(100)]
    asked = [PROMPTS[int(prompt.embeds[0, 0, 0])] for prompt in echo.prompts]
    compared = torch.cat([each.each for each in errors]) > 0.5  # the distance from noise to 0, where the clip's own error is 0
    assert [text != "a zorb" for text in asked] == compared.tolist()
    assert {text: asked.count(text) / len(asked) for text in PROMPTS} == pytest.approx(
        {"": 0.06, "a zorb": 0.54, "a": 0.26, "a ball": 0.14}, abs=0.06
    )


def test_a_prompt_is_preserved_outside_of_the_clips_mask_too(clips: Path, tmp_path: Path) -> None:
    recipe = planned(clips, tmp_path, preservation={"share": 0.4, "prompts": ["a ball"]}).recipe
    corner = torch.zeros(1, 1, 8, 4, 4)
    corner[..., 0, 0] = 1
    save_file({"weights": corner}, tmp_path / "mask.safetensors")
    whole, _ = make_flow(recipe, tmp_path)
    masked, _ = make_flow(recipe, tmp_path, mask=tmp_path / "mask.safetensors")
    step = next(step for step in range(10) if whole.errors(step).preserved)
    rows = list(whole.errors(step).preserved)
    torch.testing.assert_close(masked.errors(step).each[rows], whole.errors(step).each[rows])


def test_what_is_preserved_counts_as_much_as_hard_clips() -> None:
    errors = ClipErrors(("new", "old"), (0, 1), torch.tensor([1.0, 0.01]), preserved=(1,))
    assert errors.loss(errors.each, LossEmphasis(hard_clips=2)).item() == pytest.approx((1 + 0.005) / 1.5, rel=0.01)


def test_only_a_lora_with_a_trigger_preserves_other_prompts() -> None:
    family = make_family("miniature")
    word, style = (make_recipe({"data": "clips"} | user_settings, family) for user_settings in ({"trigger": "zorb"}, {}))
    assert word.preservation.share == 0.2 and len(word.preservation.prompts) > 20
    assert style.preservation.share == 0
    with pytest.raises(AiprodError, match="preservation is for a LoRA with a trigger"):
        make_recipe({"data": "clips", "kind": "full", "preservation": {"share": 0.2}}, family)
