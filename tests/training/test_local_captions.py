"""A vision-language model of this machine describes clips: a tiny Idefics3, which is SmolVLM's design, and whose answer is given."""

import shutil
from pathlib import Path
from typing import Any

import huggingface_hub
import pytest
import torch
from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from tokenizers.pre_tokenizers import WhitespaceSplit
from transformers import (
    Idefics3Config,
    Idefics3ForConditionalGeneration,
    Idefics3ImageProcessorPil,
    Idefics3Processor,
    PreTrainedTokenizerFast,
)
from typer.testing import CliRunner

from aiprod_cli.main import app
from tests.hub import running_hub
from tests.training.awkward import moving, write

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
    pictures = Idefics3ImageProcessorPil(size={"longest_edge": 112}, max_image_size={"longest_edge": 28})
    Idefics3Processor(pictures, tokenizer, image_seq_len=1, chat_template=TEMPLATE).save_pretrained(place)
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


def test_a_clip_is_described_by_eight_whole_pictures_of_it(folder: Path, seen: list[int], tmp_path: Path) -> None:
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
        assert refused.exit_code != 0 and "org/blind is neither a folder here nor a model on the Hugging Face Hub" in refused.stderr
        assert caption(clips, "org/seer").exit_code == 0
    assert (clips / "new.txt").read_text() == "A square.\n"


def test_clips_that_have_captions_need_no_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(huggingface_hub, "snapshot_download", lambda *_, **__: pytest.fail("a model is fetched"))
    write(tmp_path / "old.mp4", moving(9), caption="a square")
    result = caption(tmp_path, "org/seer")
    assert result.exit_code == 0 and "1 had captions, 0 were written, 0 are missing" in result.stderr


def test_a_model_that_cannot_be_asked_is_refused_before_it_sees_a_clip(folder: Path, tmp_path: Path) -> None:
    mute = shutil.copytree(folder, tmp_path / "mute")
    (mute / "chat_template.jinja").unlink()
    write(tmp_path / "new.mp4", moving(9), caption=None)
    result = caption(tmp_path, str(mute))
    assert result.exit_code != 0 and "mute has no chat template, so it cannot be asked; name another one, such as" in result.stderr


@pytest.mark.parametrize("model", ["/absent/seer", "seer"])
def test_a_model_that_is_neither_a_folder_nor_a_name_is_refused(model: str, tmp_path: Path) -> None:
    write(tmp_path / "new.mp4", moving(9), caption=None)
    result = caption(tmp_path, model)
    assert result.exit_code == 2 and f"--model {model} is neither a folder nor a name on the Hugging Face Hub" in result.stderr
