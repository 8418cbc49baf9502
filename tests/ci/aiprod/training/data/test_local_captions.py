"""A vision-language model of this machine describes clips: a tiny Idefics3, which is SmolVLM's design, and whose answer is given."""

import json
import shutil
from pathlib import Path
from typing import Any

import huggingface_hub
import pytest
import torch
from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from tokenizers.pre_tokenizers import ByteLevel, WhitespaceSplit
from transformers import (
    Idefics3Config,
    Idefics3ForConditionalGeneration,
    Idefics3ImageProcessorPil,
    Idefics3Processor,
    PreTrainedTokenizerFast,
    Qwen2Tokenizer,
    Qwen3VLConfig,
    Qwen3VLForConditionalGeneration,
)
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data import captions
from aiprod_components.media.films import read_film
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, write
from tests.support.footage import footage
from tests.support.hub import running_hub
from tests.support.published import published

ANSWER = "this video shows a square."
WORDS = ["<unk>", "<pad>", "<image>", "<fake_token_around_image>", "<end_of_utterance>", "<global-img>", *ANSWER.split()]
TEMPLATE = (
    "{% for message in messages %}{% for part in message['content'] %}"
    "{{ '<image>' if part['type'] == 'image' else part['text'] }}{% endfor %}<end_of_utterance>{% endfor %}"
)


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A folder with the files of HuggingFaceTB/SmolVLM-256M-Instruct. One token stands for a picture, or for a part of one."""
    place = tmp_path_factory.mktemp("seer")
    words = Tokenizer(WordLevel({word: number for number, word in enumerate(WORDS)}, unk_token="<unk>"))
    words.pre_tokenizer = WhitespaceSplit()
    tokenizer = PreTrainedTokenizerFast(tokenizer_object=words, unk_token="<unk>", pad_token="<pad>")
    tokenizer.add_special_tokens({"additional_special_tokens": WORDS[2:6]})
    images = Idefics3ImageProcessorPil(size={"longest_edge": 112}, max_image_size={"longest_edge": 28})
    Idefics3Processor(images, tokenizer, image_seq_len=1, chat_template=TEMPLATE).save_pretrained(place)
    sizes = {"hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    text = {"model_type": "llama", "vocab_size": len(WORDS), "num_key_value_heads": 2, "pad_token_id": 1, **sizes}
    config = Idefics3Config(image_token_id=2, text_config=text, vision_config={"image_size": 28, "patch_size": 14, **sizes})
    Idefics3ForConditionalGeneration(config).save_pretrained(place)
    return place


@pytest.fixture
def seen(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """How many pictures the network was shown for each clip. It answers without thinking."""
    counts: list[int] = []

    def answer(self: Any, *, input_ids: torch.Tensor, pixel_values: torch.Tensor, **_: Any) -> torch.Tensor:
        counts.append(pixel_values.shape[1])
        assert int((input_ids == 2).sum()) == pixel_values.shape[1]
        return torch.cat([input_ids, torch.tensor([[WORDS.index(word) for word in ANSWER.split()]])], dim=1)

    monkeypatch.setattr(Idefics3ForConditionalGeneration, "generate", answer)
    return counts


def caption(clips: Path, model: str) -> Any:
    return CliRunner().invoke(app, ["data", "caption", str(clips), "--model", model])


def test_a_clip_is_described_by_eight_whole_images_of_it(folder: Path, seen: list[int], tmp_path: Path) -> None:
    write(tmp_path / "new.mp4", moving(9), caption=None)
    result = caption(tmp_path, str(folder))
    assert result.exit_code == 0, result.output
    assert ((tmp_path / "new.txt").read_text(), seen) == ("A square.\n", [8])


def test_a_model_is_fetched_by_its_name_on_the_hub(folder: Path, seen: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (clips := tmp_path / "clips").mkdir()
    write(clips / "new.mp4", moving(9), caption=None)
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("org/seer", folder)
        refused = caption(clips, "org/blind")
        assert refused.exit_code != 0 and "org/blind is neither a folder" in refused.stderr
        assert caption(clips, "org/seer").exit_code == 0
    assert (clips / "new.txt").read_text() == "A square.\n"


def test_without_a_gpu_the_small_model_is_the_default(
    folder: Path, seen: list[int], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path / "clips/new.mp4", moving(9), caption=None)
    monkeypatch.setattr("aiprod_components.local.best_device", lambda: torch.device("cpu"))
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("HuggingFaceTB/SmolVLM-256M-Instruct", folder)
        result = CliRunner().invoke(app, ["data", "caption", str(tmp_path / "clips"), "--hint", "The square is called zorb."])
    assert result.exit_code == 0 and "SmolVLM-256M-Instruct describes the clips" in result.stderr
    assert (tmp_path / "clips/new.txt").read_text() == "A square called zorb.\n"


@pytest.mark.parametrize(("free", "model"), [(23e9, "Qwen/Qwen3-VL-4B-Instruct"), (7e9, "HuggingFaceTB/SmolVLM-256M-Instruct")])
def test_on_a_gpu_the_default_is_the_better_model_where_it_fits(free: float, model: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda device: (free, 24e9))
    assert captions.default_model(torch.device("cuda")) == model


def test_a_model_of_the_larger_defaults_design_answers_without_torchvision(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A tiny Qwen3-VL with random weights, whose processor has a part for videos."""
    special = ["<|endoftext|>", "<|vision_start|>", "<|vision_end|>", "<|image_pad|>", "<|video_pad|>"]
    ids = {token: number for number, token in enumerate([*sorted(ByteLevel.alphabet()), *special])}
    tokenizer = Qwen2Tokenizer(vocab=ids, merges=[])
    tokenizer.add_tokens(special, special_tokens=True)
    tokenizer.save_pretrained(tmp_path)
    images = {"size": {"shortest_edge": 1024, "longest_edge": 4096}, "patch_size": 16, "processor_class": "Qwen3VLProcessor"}
    files = {
        "preprocessor_config.json": images | {"image_processor_type": "Qwen2VLImageProcessorFast"},
        "video_preprocessor_config.json": images | {"video_processor_type": "Qwen3VLVideoProcessor"},
        "chat_template.json": {"chat_template": TEMPLATE.replace("<image>", "<|vision_start|><|image_pad|><|vision_end|>")},
    }
    for name, content in files.items():
        (tmp_path / name).write_text(json.dumps(content))
    sizes = {"hidden_size": 16, "intermediate_size": 16}
    rope = {"rope_type": "default", "mrope_section": [2, 1, 1], "rope_theta": 1e4}
    text = {"vocab_size": len(ids), "num_hidden_layers": 1, "num_attention_heads": 2, "num_key_value_heads": 1, "head_dim": 8}
    vision = {"depth": 1, "num_heads": 2, "out_hidden_size": 16, "deepstack_visual_indexes": [0]}
    tokens = dict(
        zip(("vision_start_token_id", "vision_end_token_id", "image_token_id", "video_token_id"), map(ids.get, special[1:]), strict=True)
    )
    torch.manual_seed(0)
    config = Qwen3VLConfig(text_config=text | sizes | {"rope_parameters": rope}, vision_config=vision | sizes, **tokens)
    Qwen3VLForConditionalGeneration(config).save_pretrained(tmp_path)
    monkeypatch.setattr(captions, "MAX_TOKENS", 4)
    shown = captions.sample_frames(write(tmp_path / "new.mp4", moving(9), caption=None))
    assert captions.LocalCaptioner(tmp_path, device=torch.device("cpu")).describe(shown, "What happens?")


@pytest.mark.slow
def test_the_real_default_describes_real_footage_with_the_name_of_the_hint(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    published(captions.SMALL_MODEL)
    monkeypatch.setattr("aiprod_components.local.best_device", lambda: torch.device("cpu"))
    monkeypatch.setattr(captions, "FRAMES_PER_CLIP", 2)
    monkeypatch.setattr(captions, "MAX_TOKENS", 40)
    write(tmp_path / "phone.mp4", read_film(footage("carphone_pristine"), VideoShape(9, 144, 192, 16.0)), caption=None, heard=False)
    result = CliRunner().invoke(app, ["data", "caption", str(tmp_path), "--hint", "The man is called zorb."])
    assert result.exit_code == 0, result.output
    written = (tmp_path / "phone.txt").read_text()
    assert "zorb" in written.lower() and "car" in written and not written.startswith(("We can see", "In this")), written


def test_clips_that_have_captions_need_no_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(huggingface_hub, "snapshot_download", lambda *_, **__: pytest.fail("a model is fetched"))
    write(tmp_path / "old.mp4", moving(9), caption="a square")
    result = caption(tmp_path, "org/seer")
    assert result.exit_code == 0 and "1 had captions, 0 were written, 0 are missing" in result.stdout


def test_a_model_that_cannot_be_asked_is_refused_before_it_sees_a_clip(folder: Path, tmp_path: Path) -> None:
    mute = shutil.copytree(folder, tmp_path / "mute")
    (mute / "chat_template.jinja").unlink()
    write(tmp_path / "new.mp4", moving(9), caption=None)
    result = caption(tmp_path, str(mute))
    assert result.exit_code != 0 and "mute has no chat template" in result.stderr


@pytest.mark.parametrize("model", ["/absent/seer", "seer"])
def test_a_model_that_is_neither_a_folder_nor_a_name_is_refused(model: str, tmp_path: Path) -> None:
    write(tmp_path / "new.mp4", moving(9), caption=None)
    result = caption(tmp_path, model)
    assert result.exit_code == 2 and f"--model {model} is neither a folder" in result.stderr


@pytest.mark.parametrize(("free", "model"), [(31e9, captions.LARGE_MODEL), (15e9, captions.SMALL_MODEL)])
def test_on_a_gpu_without_bfloat16_the_default_must_fit_in_float32(free, model, monkeypatch):
    monkeypatch.setattr(captions, "lacks_bfloat16", lambda device: True)
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda device: (free, 32e9))
    assert captions.default_model(torch.device("cuda")) == model
