"""Prompts are enhanced by a tiny language model that has learnt a few answers, or stay as they are."""

import json
import logging
import os
import shutil
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from transformers import GPT2Config, GPT2LMHeadModel, LlamaForCausalLM, T5Config, T5EncoderModel

from aiprod_components.architectures import make_family
from aiprod_components.calls import MAX_ENHANCED_BYTES, MAX_ENHANCED_TOKENS, MAX_INSTRUCTION_BYTES, EncodePrompt, EnhancePrompt
from aiprod_components.errors import CancelledError, CheckpointError, InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.models.text import language_model
from aiprod_components.models.text.language_model import load_language_model
from aiprod_components.models.text.prompt_style import as_plain_text
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.stages import stages_of
from aiprod_components.stages.prompt_enhancer import PromptEnhancer
from aiprod_components.tensors import PromptEmbeds
from tests.support.commands import run
from tests.support.components.stages.language_model import GOOD, MAX_BYTES, learn, make_tokenizer, question, save
from tests.support.components.stages.watching import Counter
from tests.support.hub import running_hub
from tests.support.published import published
from tests.support.stage_classes import REQUIRED
from tests.support.wording import mentions

CPU = torch.device("cpu")
GOOD_JAPANESE = "スタイル: 映画風, 赤いボールが草の上で跳ねている。"
CONTINUED = "Style: cinematic, the same red ball is rolling to the left and the birds are going silent."
FIRST = "a red ball bounces"
# Prompt -> what the model learns to answer, and why that stays without effect.
LEARNT = {
    FIRST: f"Here it is:\n**{GOOD}**",
    "赤いボールが跳ねる": "スタイル：映画風、赤いボールが草の上で跳ねている。",
    "a blue star spins": "Style: кино, синяя звезда вращается на траве, и птицы поют.",
    "a white ring grows": "",
    "a green square is on the left": "I cannot help with that.",
}
FAULTS = {
    "a blue star spins": "not in English",
    "a white ring grows": "form Style: <style>, <rest>",
    "a green square is on the left": "it has no line of the form",
}


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A model with a chat template, whose own settings ask for wild sampling."""
    tokenizer = make_tokenizer(chats=True)
    texts = [(question(prompt), answer) for prompt, answer in LEARNT.items()]
    texts.append((question("it rolls to the left", before=(GOOD,)), CONTINUED))
    model = learn([(f"<user>{asked}<answer>", answer) for asked, answer in texts], tokenizer)
    model.generation_config.update(do_sample=True, temperature=5.0, top_k=50)
    return save(model, tokenizer, tmp_path_factory.mktemp("chat"))


@pytest.fixture(scope="module")
def stage(folder: Path) -> PromptEnhancer:
    return PromptEnhancer(family_with(folder), device=CPU)


@pytest.fixture(scope="module")
def untrained(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Random weights, another architecture, and a context hardly longer than the instruction."""
    tokenizer = make_tokenizer(chats=False)
    torch.manual_seed(0)
    model = GPT2LMHeadModel(GPT2Config(vocab_size=len(tokenizer), n_positions=900, n_embd=16, n_layer=1, n_head=1))
    return save(model, tokenizer, tmp_path_factory.mktemp("untrained"))


def family_with(folder: Path) -> Family:
    return make_family("miniature", prompt_enhancer=str(folder))


def asked_of(stage: PromptEnhancer, call: EnhancePrompt, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """What the network gets to read when the stage answers a call."""
    seen: list[str] = []
    network, tokenizer = stage._model._network, stage._model._tokenizer
    generate = network.generate

    def spy(ids: torch.Tensor, **options: Any) -> torch.Tensor:
        seen.append(tokenizer.decode(ids[0]))
        return generate(ids, **{**options, "max_new_tokens": 1})

    monkeypatch.setattr(network, "generate", spy)
    stage.run(call, NoProgress())
    return seen


def test_a_prompt_comes_back_as_the_model_tells_it_without_what_stands_around(stage: PromptEnhancer, folder: Path) -> None:
    assert json.loads((folder / "generation_config.json").read_text())["do_sample"], "the folder's own sampling is left out"
    assert {stage.run(EnhancePrompt(FIRST), NoProgress()) for _ in range(3)} == {GOOD}
    assert stage.run(EnhancePrompt("赤いボールが跳ねる"), NoProgress()) == GOOD_JAPANESE


@pytest.mark.parametrize("emulated", [True, False])
def test_weights_in_bfloat16_answer_alike_where_a_processor_only_emulates_it(
    emulated: bool, folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    small = shutil.copytree(folder, tmp_path / "small")
    LlamaForCausalLM.from_pretrained(folder).bfloat16().save_pretrained(small)
    monkeypatch.setattr(language_model, "emulates_bfloat16", lambda _: emulated)
    assert PromptEnhancer(family_with(small), device=CPU).run(EnhancePrompt(FIRST), NoProgress()) == GOOD


def test_the_next_chunk_s_prompt_is_told_from_the_prompts_before(stage: PromptEnhancer) -> None:
    assert stage.run(EnhancePrompt("it rolls to the left", (GOOD,)), NoProgress()) == CONTINUED
    assert stage.run(EnhancePrompt("it rolls to the left"), NoProgress()) != CONTINUED


@pytest.mark.parametrize("prompt", FAULTS)
def test_an_answer_that_cannot_be_used_leaves_the_prompt_as_it_is_and_says_why(
    prompt: str, stage: PromptEnhancer, caplog: pytest.LogCaptureFixture
) -> None:
    with caplog.at_level(logging.WARNING):
        kept = stage.run(EnhancePrompt(prompt), NoProgress())
    assert kept == prompt and FAULTS[prompt] in kept.warning
    assert FAULTS[prompt] in caplog.text and prompt not in caplog.text


def test_the_command_line_says_why_a_prompt_stayed(folder: Path, tmp_path: Path) -> None:
    options = ("--arg", f"prompt_enhancer={folder}", "--set", "enhance_prompt=true", "--steps", "1", "-o", str(tmp_path / "still.png"))
    assert "a prompt was used as it is" in run("generate", "a white ring grows", *options).stderr


def test_the_default_language_model_is_fetched_by_its_name(folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with running_hub(tmp_path, monkeypatch) as hub:
        hub.publish("Qwen/Qwen3-1.7B", folder)
        stages = LocalStages(make_family("miniature", prompt_enhancer="default"), device=CPU)
        assert stages["prompt_enhancer"].run(EnhancePrompt(FIRST), NoProgress()) == GOOD


@pytest.mark.slow
def test_the_published_smollm2_by_name_is_repaired_or_refused_with_the_reason() -> None:
    published(name := "HuggingFaceTB/SmolLM2-135M-Instruct")
    stage = LocalStages(make_family("miniature", prompt_enhancer=name), device=CPU)["prompt_enhancer"]
    prompt = "A baker dusts a loaf with flour in slow motion, warm light from a window"
    enhanced, looping = (stage.run(EnhancePrompt(text), NoProgress()) for text in (prompt, FIRST))
    assert "baker dusts a loaf" in enhanced and 2 * len(prompt) < len(enhanced) <= MAX_BYTES
    assert looping.warning.endswith("the answer repeats itself") if looping == FIRST else "ball" in looping


def test_an_answer_that_the_text_encoder_would_not_read_to_its_end_is_not_used(
    folder: Path, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    family = family_with(folder)
    assert family.weights is not None
    config = (family.weights / "text_encoder.json").read_text()
    (tmp_path / "text_encoder.json").write_text(config.replace('"max_tokens": 512', '"max_tokens": 60'))
    (tmp_path / "text_encoder.safetensors").symlink_to(family.weights / "text_encoder.safetensors")
    stage = PromptEnhancer(replace(family, replaced_folders={"text_encoder": tmp_path}), device=CPU)
    assert stage.run(EnhancePrompt(FIRST), NoProgress()) == FIRST
    assert mentions(caplog.text, f"60 tokens ... has {len(GOOD) + 1}")


def test_a_question_longer_than_the_model_can_read_leaves_the_prompt_as_it_is(untrained: Path, caplog: pytest.LogCaptureFixture) -> None:
    stage = PromptEnhancer(family_with(untrained), device=CPU)
    prompt = "ж" * 2000
    assert stage.run(EnhancePrompt(prompt), NoProgress()) == prompt
    assert "leaves no room for an answer" in caplog.text


def test_a_device_without_memory_leaves_the_prompt_as_it_is(
    stage: PromptEnhancer, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(*_: object, **__: object) -> None:
        raise torch.OutOfMemoryError("no memory")

    monkeypatch.setattr(stage._model._network, "forward", fail)
    assert stage.run(EnhancePrompt(FIRST), NoProgress()) == FIRST
    assert "out of memory" in caplog.text


def test_the_style_guide_and_the_language_reach_the_model(stage: PromptEnhancer, monkeypatch: pytest.MonkeyPatch) -> None:
    (text,) = asked_of(stage, EnhancePrompt("une boule rouge dans la rue"), monkeypatch)
    assert text.startswith("<user>") and text.endswith("<answer>")
    assert "Style: <style>, <rest>" in text
    assert "Write in French" in text and "Prompt: une boule rouge dans la rue" in text


def test_the_prompts_before_reach_the_model_in_order_and_the_oldest_give_way(
    stage: PromptEnhancer, monkeypatch: pytest.MonkeyPatch
) -> None:
    (text,) = asked_of(stage, EnhancePrompt("then", ("the first one", "the second one")), monkeypatch)
    assert text.index("1. the first one") < text.index("2. the second one") < text.index("next piece: then")
    many = tuple(f"prompt number {number} " + "long " * 60 for number in range(30))
    (text,) = asked_of(stage, EnhancePrompt("then", many), monkeypatch)
    assert "prompt number 29" in text and "prompt number 0 " not in text


def test_a_model_without_a_chat_template_continues_a_text_for_one_line(tmp_path: Path) -> None:
    tokenizer = make_tokenizer(chats=False)
    model = learn([(as_plain_text(question(FIRST)), f" {GOOD}\nPrompt: a dog\n")], tokenizer)
    stage = PromptEnhancer(family_with(save(model, tokenizer, tmp_path)), device=CPU)
    watch = Counter()
    assert stage.run(EnhancePrompt(FIRST), watch) == GOOD
    assert max(done for done, _ in watch.seen[:-1]) < len(tokenizer.encode(f" {GOOD}\nPrompt: a dog\n"))


def test_an_enhancement_that_is_cancelled_stops_within_a_token(stage: PromptEnhancer) -> None:
    watch = Counter(stop_at=3)
    with pytest.raises(CancelledError):
        stage.run(EnhancePrompt(FIRST), watch)
    assert watch.seen == [(number, MAX_ENHANCED_TOKENS) for number in (1, 2, 3)]


def test_an_enhanced_prompt_is_what_the_text_encoder_reads(folder: Path) -> None:
    family = family_with(folder)
    steps = PlanBuilder(family="miniature", pipeline="test", grid=family.grid)
    steps.add("prompt", EncodePrompt(steps.add("enhanced", EnhancePrompt(FIRST)), None))
    stages = LocalStages(family, device=CPU)
    embeds: PromptEmbeds = run_plan(steps.build(), stages=stages)
    assert torch.equal(embeds.embeds, stages["text_encoder"].run(EncodePrompt(GOOD, None), NoProgress()).embeds)


def test_what_an_enhancement_costs_is_bounded_before_it_runs() -> None:
    assert all(make_family(name, weights="random").limits.max_prompt_bytes <= MAX_ENHANCED_BYTES for name in ("miniature", "aiprod"))
    longest = max(len(question("x", before=before)) for before in ((), ("x",)))
    assert len(as_plain_text("")) + longest <= MAX_INSTRUCTION_BYTES
    grid = make_family("miniature").grid
    known, unknown = (EnhancePrompt("abc", before).work(grid) for before in (("de",), (Ref[str]("enhanced"),)))
    assert (known.tokens, unknown.tokens) == (
        MAX_INSTRUCTION_BYTES + 5 + MAX_ENHANCED_TOKENS,
        MAX_INSTRUCTION_BYTES + 3 + MAX_ENHANCED_BYTES + MAX_ENHANCED_TOKENS,
    )
    assert EncodePrompt(Ref[str]("enhanced"), None).work(grid).tokens == MAX_ENHANCED_BYTES + 1


def test_without_a_language_model_an_enhancement_is_refused_with_the_way_out() -> None:
    family = make_family("miniature")
    with pytest.raises(InvalidRequestError, match="name the folder of one as prompt_enhancer") as caught:
        LocalStages(family, device=CPU)["prompt_enhancer"]
    assert caught.value.field == "enhance_prompt"


def test_a_family_has_the_stage_only_where_it_names_a_language_model(folder: Path) -> None:
    assert "prompt_enhancer" not in {*stages_of(make_family("miniature")), *REQUIRED}
    assert stages_of(family_with(folder)) == ("prompt_enhancer", *stages_of(make_family("miniature")))


def says(**fields: Any) -> Callable[[Path], Any]:
    """The folder's config says this as well."""
    return lambda folder: (folder / "config.json").write_text(json.dumps({**json.loads((folder / "config.json").read_text()), **fields}))


# What is wrong with a folder -> how it comes about.
BROKEN: dict[str, Callable[[Path], Any]] = {
    "empty": lambda folder: [file.unlink() for file in folder.iterdir()],
    "config": lambda folder: (folder / "config.json").write_text("{"),
    "weights": lambda folder: os.truncate(file := folder / "model.safetensors", file.stat().st_size - 1000),
    "no weights": lambda folder: (folder / "model.safetensors").unlink(),
    "tokenizer": lambda folder: [file.unlink() for file in folder.glob("*token*")],
    "size": says(hidden_size=128),
    "layers": says(num_hidden_layers=3),
    "another kind": lambda folder: T5EncoderModel(T5Config(d_model=16, d_ff=16, num_layers=1, num_heads=1, vocab_size=16)).save_pretrained(
        folder
    ),
}


@pytest.mark.parametrize("kind", BROKEN)
def test_a_folder_that_is_no_language_model_is_named_with_the_remedy(kind: str, folder: Path, tmp_path: Path) -> None:
    wrong = shutil.copytree(folder, tmp_path / "wrong")
    BROKEN[kind](wrong)
    with pytest.raises(CheckpointError, match=r"`hf download`.*leave prompt_enhancer out") as caught:
        load_language_model(wrong)
    assert str(wrong) in caught.value.message


def test_a_chat_model_without_its_template_is_refused(folder: Path, tmp_path: Path) -> None:
    config = shutil.copytree(folder, tmp_path / "chat") / "tokenizer_config.json"
    config.with_name("chat_template.jinja").unlink(missing_ok=True)
    config.write_text(json.dumps(json.loads(config.read_text()) | {"eos_token": "<|im_end|>"}))
    with pytest.raises(CheckpointError, match="lacks its chat_template"):
        load_language_model(config.parent)


def test_a_folder_that_is_not_there_is_named(tmp_path: Path) -> None:
    with pytest.raises(CheckpointError, match=r"absent .*no such folder"):
        PromptEnhancer(family_with(tmp_path / "absent"), device=CPU)


def test_a_folder_s_own_code_is_not_run_whatever_is_answered(folder: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("builtins.input", lambda *_: "y")  # what transformers asks on a terminal
    shutil.copytree(folder, asking := tmp_path / "asking")
    (asking / "own.py").write_text(f"open({str(tmp_path / 'ran')!r}, 'w')")
    says(model_type="own", auto_map={"AutoConfig": "own.Own"})(asking)
    with pytest.raises(CheckpointError, match="is not a causal language model"):
        load_language_model(asking)
    assert not (tmp_path / "ran").exists()
