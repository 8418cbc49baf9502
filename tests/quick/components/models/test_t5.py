"""The text encoder begins with the weights of a published T5 or mT5."""

import json
from dataclasses import replace
from pathlib import Path

import pytest
import torch
from transformers import AutoTokenizer, MT5Config, MT5ForConditionalGeneration, T5Config, T5EncoderModel, UMT5Config

from aiprod.training.miniature.recipe_files import read_recipe
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, make_tokenizer, published_config
from aiprod_components.models.configs import TextEncoderConfig
from tests.support.components.models.t5 import PROMPTS, write_mt5
from tests.support.docs.pages import blocks
from tests.support.hub import running_hub
from tests.support.published import published as from_the_hub

SIZES = {"hidden": 16, "layers": 2, "heads": 4, "head_width": 4, "feed_forward": 24}


def encoder(**sizes: int) -> TextEncoder:
    return TextEncoder(TextEncoderConfig(tokenizer="bytes", max_tokens=64, **{"vocabulary": 64, **SIZES, **sizes}))


@pytest.fixture(scope="module")
def published(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_mt5(tmp_path_factory.mktemp("mt5"))


def test_the_published_mt5_reads_prompts_as_in_transformers(published: Path) -> None:
    import sentencepiece

    words = sentencepiece.SentencePieceProcessor(model_file=str(published / "spiece.model"))
    tokens = make_tokenizer(TextEncoderConfig(tokenizer=str(published), vocabulary=64, max_tokens=64, **SIZES))(PROMPTS)
    assert [ids[mask].tolist() for ids, mask in zip(tokens.ids, tokens.mask, strict=True)] == [[*words.encode(text), 1] for text in PROMPTS]
    assert tokens.terms[0].any() and not tokens.terms[1].any(), "a dolly is a term of filming"

    theirs = MT5ForConditionalGeneration(MT5Config.from_pretrained(published)).eval()
    theirs.load_state_dict(torch.load(published / "pytorch_model.bin"))
    ours = encoder()
    ours.load_published(published)
    with torch.inference_mode():
        expected = theirs.get_encoder()(input_ids=tokens.ids, attention_mask=tokens.mask).last_hidden_state
        found = ours.transformer(ours.transformer.shared(tokens.ids), tokens.mask)
    torch.testing.assert_close(found[tokens.mask], expected[tokens.mask], atol=1e-5, rtol=1e-5)


@pytest.mark.parametrize("lengths", [[1], [300], [300, 7]], ids=str)
def test_the_encoder_computes_the_bits_that_transformers_computes(lengths: list[int]) -> None:
    """300 tokens reach every bucket of distances."""
    torch.manual_seed(0)
    sizes = {"vocab_size": 64, "d_model": 16, "num_layers": 2, "num_heads": 4, "d_kv": 4, "d_ff": 24}
    theirs = T5EncoderModel(T5Config(**sizes, feed_forward_proj="gated-gelu_pytorch_tanh")).eval()
    ours = encoder().transformer
    ours.load_state_dict(theirs.state_dict())
    ids = torch.randint(64, (len(lengths), max(lengths)))
    mask = torch.arange(max(lengths)) < torch.tensor(lengths)[:, None]
    with torch.inference_mode():
        assert torch.equal(ours(ours.shared(ids), mask), theirs(input_ids=ids, attention_mask=mask).last_hidden_state)


def test_new_weights_are_spread_as_in_transformers() -> None:
    torch.manual_seed(0)
    sizes = {"vocab_size": 64, "d_model": 64, "num_layers": 2, "num_heads": 16, "d_kv": 8, "d_ff": 24}
    theirs = T5EncoderModel(T5Config(**sizes, feed_forward_proj="gated-gelu"))
    ours = encoder(hidden=64, heads=16, head_width=8).transformer.state_dict()
    for name, weight in theirs.state_dict().items():
        # The smallest table has 512 numbers, whose spread is known to 3 %.
        assert float(ours[name].square().mean().sqrt()) == pytest.approx(float(weight.square().mean().sqrt()), rel=0.15), name


@pytest.mark.slow
def test_weights_from_the_model_hub_give_the_hidden_states_that_they_give_in_transformers() -> None:
    """Fetch 300 MB: a model of mT5's design, and smaller."""
    name, texts = "google/flan-t5-small", ["a slow dolly in, golden hour", "ein roter Ball rollt"]
    folder = from_the_hub(name)
    sizes = {"vocabulary": 32128, "hidden": 512, "layers": 8, "heads": 6, "head_width": 64, "feed_forward": 1024}
    tokens = make_tokenizer(TextEncoderConfig(tokenizer=str(folder), max_tokens=64, **sizes))(texts)
    words = AutoTokenizer.from_pretrained(folder)(texts)["input_ids"]
    assert [ids[mask].tolist() for ids, mask in zip(tokens.ids, tokens.mask, strict=True)] == words
    ours = encoder(**sizes)
    ours.load_published(folder)
    with torch.inference_mode():
        expected = T5EncoderModel.from_pretrained(folder)(input_ids=tokens.ids, attention_mask=tokens.mask).last_hidden_state
        found = ours.transformer(ours.transformer.shared(tokens.ids), tokens.mask)
    torch.testing.assert_close(found[tokens.mask], expected[tokens.mask], atol=1e-5, rtol=1e-5)


def test_published_weights_of_another_size_are_refused(published: Path) -> None:
    for other in ({"layers": 3}, {"feed_forward": 32}):
        with pytest.raises(CheckpointError, match="does not fit the recipe's model"):
            encoder(**other).load_published(published)


def test_a_t5_without_gates_is_refused(tmp_path: Path) -> None:
    T5EncoderModel(T5Config(vocab_size=64, d_model=16, num_layers=1, d_ff=24, num_heads=4, d_kv=4)).save_pretrained(tmp_path)
    with pytest.raises(CheckpointError, match=r"no gate.*google/flan-t5-small"):
        encoder().load_published(tmp_path)


@pytest.mark.parametrize(
    "files", [{}, {"pytorch_model.bin": b"cut off"}, {"pytorch_model.bin": b""}, {"model.safetensors": b"cut off"}], ids=str
)
def test_a_folder_without_readable_weights_is_refused(files: dict[str, bytes], tmp_path: Path) -> None:
    MT5Config(vocab_size=64, d_model=16, num_layers=1, num_heads=4, d_kv=4, d_ff=24).save_pretrained(tmp_path)
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    with pytest.raises(CheckpointError, match=r"not a T5.*`hf download`"):
        encoder().load_published(tmp_path)


def train_as_documented(folder: Path, *overrides: str, output: Path | None = None) -> Path:
    (block,) = (block for block in blocks("yaml") if "pretrained:" in block.code)
    (folder / "recipe.yaml").write_text(block.code)
    few = ("schedule.steps=2", "batch=2", "pass_size=2", "threads=1", "precision=float32")
    recipe, objective = read_recipe(folder / "recipe.yaml", [*few, *overrides])
    objective(recipe, output=output or folder / "weights").train(folder / "run")
    return folder / "weights"


def check_served(weights: Path, *, tokenizer: str) -> None:
    assert json.loads((weights / "text_encoder.json").read_text())["config"]["tokenizer"].startswith(tokenizer)
    assert (weights / "text_encoder.safetensors").stat().st_mode & 0o777 == 0o644
    family = replace(make_family("aiprod", weights="random"), replaced_folders={"text_encoder": weights})
    embeds = LocalStages(family, device=torch.device("cpu"))["text_encoder"].run(EncodePrompt(PROMPTS[0], None), NoProgress()).embeds
    assert embeds.shape[-1] == 256 and embeds.isfinite().all()
    assert "reads 512 tokens" in family.truncation("a slow dolly " * 200) and family.fingerprint


def test_the_default_t5_is_fetched_though_it_has_only_a_pickle_and_servers_fetch_its_tokenizer_alone(published, tmp_path, monkeypatch):
    with running_hub(tmp_path / "trainer", monkeypatch) as hub:
        commit = hub.publish("google/mt5-base", published)
        weights = train_as_documented(tmp_path, "pretrained=default")
        monkeypatch.setattr("huggingface_hub.constants.HF_HUB_CACHE", str(tmp_path / "server"))
        check_served(weights, tokenizer=f"google/mt5-base@{commit}")
        assert hub.sent.count("spiece.model") == 2 and hub.sent.count("pytorch_model.bin") == 1


@pytest.mark.slow
def test_the_documented_recipe_trains_the_published_flan_t5_by_name(tmp_path: Path) -> None:
    from_the_hub("google/flan-t5-small")
    check_served(train_as_documented(tmp_path), tokenizer="google/flan-t5-small@")


def test_a_t5_does_not_replace_the_miniatures_encoder(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequestError, match="add --output FOLDER"):
        train_as_documented(tmp_path, f"pretrained={tmp_path / 'never-read'}", output=SHIPPED_WEIGHTS)


def test_another_kind_of_model_and_a_missing_tokenizer_are_refused(tmp_path: Path) -> None:
    UMT5Config().save_pretrained(tmp_path)
    for folder, said in ((tmp_path, "is a umt5"), (tmp_path / "absent", "is no folder of a model")):
        with pytest.raises(CheckpointError, match=said):
            published_config(str(folder))
    with pytest.raises(CheckpointError, match=r"tokenizer .* is not there"):
        make_tokenizer(TextEncoderConfig(tokenizer=str(tmp_path), vocabulary=64, max_tokens=64, **SIZES))
