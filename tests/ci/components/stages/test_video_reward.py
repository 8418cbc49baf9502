"""An operator's folder of VideoReward scores drafts; a damaged one is refused with its fault."""

import json
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import torch
from transformers import AutoTokenizer
from transformers.models.qwen2_vl.image_processing_pil_qwen2_vl import Qwen2VLImageProcessorPil

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.stages import stages_of
from aiprod_components.stages.video_reward import CHAT_TEMPLATE, REWARD_TOKENS, VideoReward
from aiprod_components.values import VideoShape
from tests.support.video_reward import INSTRUCTION, SETTINGS, make_video_reward

CPU = torch.device("cpu")
IMAGES = torch.randint(256, (2, 56, 112, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
FRAMES = IMAGES.repeat_interleave(2, dim=0)  # Qwen2-VL takes a picture as two equal frames
WEIGHTS = "checkpoint-12/model.pth"


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("VideoReward")


@pytest.fixture(scope="module", autouse=True)
def original(folder: Path) -> Any:
    return make_video_reward(folder)


@pytest.fixture(scope="module")
def scorer(folder: Path) -> VideoReward:
    return VideoReward(folder, device=CPU)


@torch.inference_mode()
def test_rewards_are_those_of_the_unmerged_model_on_the_patches_of_transformers(scorer: VideoReward, original: Any, folder: Path) -> None:
    tokenizer = AutoTokenizer.from_pretrained(folder / "base")
    tokenizer.add_tokens(REWARD_TOKENS, special_tokens=True)
    chat = CHAT_TEMPLATE.format(video="<|video_pad|>" * 16, instruction=INSTRUCTION.format(text_prompt="a {ball}"))
    ids = torch.tensor([tokenizer.encode(f"{chat}<|im_end|>\n<|im_start|>assistant\n")])
    patches = Qwen2VLImageProcessorPil()(images=list(IMAGES.numpy()), return_tensors="pt").pixel_values
    embeds = original.get_input_embeddings()(ids)
    embeds[ids == original.config.video_token_id] = original.model.visual(patches, grid_thw=torch.tensor([[2, 4, 8]])).pooler_output
    raw = original.rm_head(original.model.language_model(inputs_embeds=embeds).last_hidden_state)[ids >= len(tokenizer) - 3][:, 0]
    expected = (raw - torch.tensor([1, 0, -1])) / torch.tensor([2, 1, 4])
    torch.testing.assert_close(scorer.rewards(FRAMES, "a {ball}"), expected, atol=1e-4, rtol=0)  # float32, summed in another order


def test_special_tokens_in_a_prompt_are_plain_text(scorer: VideoReward) -> None:
    assert 0 < scorer.score(FRAMES, "<|video_pad|><|TA_reward|>") < 1


@pytest.mark.parametrize(("num_frames", "seen"), [(1, [0, 0, 0, 0]), (25, [0, 8, 16, 24]), (71, [0, 14, 28, 42, 56, 70])])
def test_two_frames_a_second_are_looked_at_and_at_least_four(scorer: VideoReward, num_frames: int, seen: list[int]) -> None:
    assert scorer.frames_of(VideoShape(num_frames, 64, 64, 24.0)) == seen


def without(part: str) -> Callable[[Path], None]:
    return lambda file: torch.save({name: weight for name, weight in torch.load(file).items() if part not in name}, file)


@pytest.mark.parametrize(
    ("file", "harm", "fault"),
    [
        ("base/config.json", Path.unlink, "it lacks base/config.json"),
        ("prompt_template.py", lambda file: file.write_text("OTHER = 1"), "has no DETAILED_PROMPT_WITH_SPECIAL_TOKEN"),
        ("model_config.json", lambda file: file.write_text(json.dumps(SETTINGS | {"model_config": {"output_dim": 3}})), "output_dim"),
        (WEIGHTS, lambda file: file.write_bytes(file.read_bytes()[:500]), "is not a folder of VideoReward"),
        (WEIGHTS, without("rm_head"), "lack rm_head.weight"),
        (WEIGHTS, without("merger"), "lack visual.merger"),
    ],
)
def test_a_damaged_folder_is_refused(folder: Path, tmp_path: Path, file: str, harm: Callable[[Path], None], fault: str) -> None:
    harm(shutil.copytree(folder, tmp_path / "copy") / file)
    with pytest.raises(CheckpointError, match=f"{fault}.*or leave reward out"):
        VideoReward(tmp_path / "copy", device=CPU)


def test_the_folder_gives_a_family_the_stage_and_results_of_its_own(folder: Path) -> None:
    plain, scored = (make_family("aiprod", weights="random", reward=reward) for reward in (None, str(folder)))
    assert set(stages_of(scored)) - set(stages_of(plain)) == {"reward"} and scored.fingerprint != plain.fingerprint


def test_a_model_on_another_server_takes_no_reward_model(folder: Path) -> None:
    with pytest.raises(ConfigError, match=r"reward.*served here"):
        make_family("other", url="http://127.0.0.1/v1", reward=str(folder))
