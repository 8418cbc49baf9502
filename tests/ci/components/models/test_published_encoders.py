"""A new model takes any text encoder of `transformers`, and serves the states that the library computes."""

import shutil

import pytest
import torch
import transformers as hf
from tokenizers import Tokenizer
from tokenizers.models import WordLevel
from tokenizers.pre_tokenizers import Whitespace

from aiprod.training.pretrain.text import write_initial_encoder
from aiprod_components.errors import CheckpointError
from aiprod_components.families.components import Component
from aiprod_components.models.aiprod_v2.text_encoder import frozen_config, make_tokenizer
from aiprod_components.models.configs import TextEncoderConfig
from tests.support.parameters import slow_but

WORDS = ["<unk>", "<s>", "</s>", "a", "red", "ball"]
SIZES = {"hidden_size": 16, "num_hidden_layers": 2, "num_attention_heads": 2, "intermediate_size": 16}
TEXT = {**SIZES, "vocab_size": len(WORDS), "max_position_embeddings": 12, "bos_token_id": 1, "eos_token_id": 2}
VISION = {**SIZES, "image_size": 8, "patch_size": 4}
T5 = {"vocab_size": len(WORDS), "d_model": 16, "num_layers": 2, "num_heads": 2, "d_kv": 4, "d_ff": 16}
BART = {"vocab_size": len(WORDS), "d_model": 16, "encoder_layers": 1, "decoder_layers": 1, "max_position_embeddings": 12}
# How each is published, and its part that reads text.
KINDS = {
    "bert": (lambda: hf.BertModel(hf.BertConfig(**TEXT)), ""),
    "xlm-r with a head": (lambda: hf.XLMRobertaForMaskedLM(hf.XLMRobertaConfig(**TEXT)), "roberta"),
    "umt5": (lambda: hf.UMT5ForConditionalGeneration(hf.UMT5Config(**T5)), "encoder"),
    "t5 of 2019": (lambda: hf.T5ForConditionalGeneration(hf.T5Config(**T5)), "encoder"),
    "translator": (lambda: hf.M2M100ForConditionalGeneration(hf.M2M100Config(**BART)), "model.encoder"),
    "clip": (lambda: hf.CLIPModel(hf.CLIPConfig(text_config=TEXT, vision_config=VISION)), "text_model"),
    "language model": (lambda: hf.Qwen3ForCausalLM(hf.Qwen3Config(**TEXT, num_key_value_heads=2, head_dim=8)), "model"),
}


@pytest.fixture(scope="module", params=slow_but(KINDS, "xlm-r with a head", "clip", "language model"))
def written(request, tmp_path_factory):
    """The library's network, and the folder of a new model that began with it. Its tokenizer has no padding, and adds no token."""
    make, part = KINDS[request.param]
    source, model = (tmp_path_factory.mktemp(name) for name in ("source", "model"))
    torch.manual_seed(0)
    whole = make().eval()
    whole.save_pretrained(source)
    words = Tokenizer(WordLevel({word: number for number, word in enumerate(WORDS)}, unk_token="<unk>"))
    words.pre_tokenizer = Whitespace()
    hf.PreTrainedTokenizerFast(tokenizer_object=words, eos_token="</s>").save_pretrained(source)
    write_initial_encoder(str(source), model, seed=0)
    assert str(source) not in (model / "text_encoder.json").read_text()
    shutil.rmtree(source)
    return whole.get_submodule(part), model


def loaded(model):
    encoder = Component(TextEncoderConfig).load("text_encoder", model)
    return encoder, make_tokenizer(encoder.config, beside=model)


@pytest.mark.parametrize("others", [[], ["a a red red ball"]], ids=["alone", "padded"])
def test_the_states_are_those_of_the_library(written, others):
    network, model = written
    encoder, tokenize = loaded(model)
    expected = network(input_ids=torch.tensor([[3, 4, 5]])).last_hidden_state
    # The weights are stored in float16.
    torch.testing.assert_close(encoder.states(tokenize(["a red ball", *others]))[:1, :3], expected, rtol=0, atol=0.01)


@pytest.mark.parametrize("prompt", ["", "ball " * 600], ids=["empty", "beyond its positions"])
def test_every_prompt_has_embeds(written, prompt):
    encoder, tokenize = loaded(written[1])
    embeds = encoder(tokenize([prompt]))
    assert embeds.numel() and embeds.isfinite().all()


def test_the_planner_can_run_it_without_weights(written):
    _, tokenize = loaded(written[1])
    outline = Component(TextEncoderConfig).outline("text_encoder", written[1])
    assert outline(tokenize(["a red ball"]).to(torch.device("meta"))).shape == (1, 3, 256)


@pytest.mark.parametrize(("tokenizer", "fault"), [(None, "lacks the tokenizer.s vocabulary"), (hf.ByT5Tokenizer, "has no fast tokenizer")])
def test_a_tokenizer_that_cannot_read_captions_is_refused_before_training(tokenizer, fault, tmp_path):
    hf.BertModel(hf.BertConfig(**TEXT)).save_pretrained(tmp_path / "source")
    if tokenizer is not None:
        tokenizer().save_pretrained(tmp_path / "source")
    with pytest.raises(CheckpointError, match=fault):
        write_initial_encoder(str(tmp_path / "source"), tmp_path / "model", seed=0)


@pytest.mark.parametrize("kind", ["vit", "whisper"])
def test_a_model_that_reads_no_text_is_refused(kind, tmp_path):
    hf.AutoConfig.for_model(kind).save_pretrained(tmp_path)
    with pytest.raises(CheckpointError, match=f"is a {kind}, which is no text encoder.*name one such as"):
        frozen_config(str(tmp_path))
