"""The page's ideas and samples for the miniature come out: the judge finds each stated attribute in their videos.

pytest -m slow tests/playground/test_ideas.py
"""

import base64
from functools import cache

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.lab.objectives.reading import BackboneReader
from aiprod_components.lab.quality.examiner import Examiner
from aiprod_components.lab.world.grammar import LANGUAGES
from aiprod_components.lab.world.scenes import BACKGROUNDS, COLOURS, MOTIONS, SHAPES
from aiprod_components.local import run_plan
from aiprod_components.media.decode import decode_video
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.text_encoder import make_tokenizer
from deployments.api.body import Body
from deployments.api.playground.greetings import EXAMPLES, ideas_by_place, write_idea, write_ideas
from deployments.api.playground.samples import FOLDER, SAMPLES
from tests.judged import faults, stated
from tests.served import READER

SEEDS = range(6)
IDEAS = write_ideas("en")
MOST_MISREAD = 0.55  # of the way to another value: the judge passes a translation at 0.52, and refuses one at 0.71
# What the page adds to a sample's files.
SETTINGS = {
    "follow": {"pipeline": "ic_lora"},
    "retake": {"pipeline": "retake", "size": "128x128", "from_seconds": 1.03, "to_seconds": 2.06},
    "hear": {"pipeline": "audio_to_video"},
}


@pytest.fixture(scope="module")
def examiner():
    return Examiner(make_family("miniature"))


@pytest.mark.slow
@pytest.mark.parametrize("prompt", IDEAS)
def test_an_example_comes_out_whatever_the_seed(examiner, prompt):
    assert [(seed, fault) for seed in SEEDS for fault in faults(examiner.frames({"prompt": prompt, "seed": seed}), prompt)] == []


def test_each_idea_says_what_the_miniature_knows():
    assert len(IDEAS) >= 4
    assert [prompt for prompt in IDEAS if not {"shape", "colour", "motion"} <= stated(prompt).keys()] == []


@cache
def reading():
    encoder = make_family("miniature").load("text_encoder")
    reader, tokenize = BackboneReader("denoiser", weights=SHIPPED_WEIGHTS, device=torch.device("cpu")), make_tokenizer(encoder.config)
    return lambda texts: reader.read(encoder(tokens := tokenize(texts)), tokens.mask, queries=16).flatten(1)


@cache
def ways_from(place):
    """What the denoiser reads in an English idea, and how that changes with each other shape, colour, motion and ground."""
    example = list(EXAMPLES)[place]
    slots = enumerate((SHAPES, COLOURS, MOTIONS, BACKGROUNDS))
    others = [(*example[:slot], value, *example[slot + 1 :]) for slot, values in slots for value in values if value != example[slot]]
    read = reading()([write_idea(each, language="en") for each in (example, *others)])
    return read[0], read[1:] - read[0]


def misread(texts, place):
    """How far the denoiser reads each text on the way from an idea to the most likely other one: 0 is not at all, 1 all the way."""
    right, ways = ways_from(place)
    return ((reading()(texts) - right) @ ways.T / ways.square().sum(dim=1)).amax(dim=1)


@pytest.mark.slow
@pytest.mark.parametrize("place", range(len(EXAMPLES)))
def test_the_denoiser_reads_an_idea_in_every_language_as_in_english(examiner, place):
    """A video for each language would take an hour. So the judge sees only the translation that is read worst."""
    ideas = {language: idea for language in LANGUAGES if (idea := ideas_by_place(language)[place])}
    shares = {language: misread([idea], place).item() for language, idea in ideas.items()}
    assert [language for language, share in shares.items() if share > MOST_MISREAD] == [], "add these to EXAMPLES"
    worst = ideas[max(shares, key=shares.get)]
    assert faults(examiner.frames({"prompt": worst, "seed": 0}), IDEAS[place]) == [], worst


def test_every_language_keeps_half_of_the_ideas():
    assert min(len(write_ideas(language)) for language in LANGUAGES) >= len(IDEAS) / 2


def given(name, *, field):
    kind = "image_url" if name.endswith(".png") else "audio_url" if field == "sound" else "video_url"
    return {kind: f"data:application/octet-stream;base64,{base64.b64encode((FOLDER / name).read_bytes()).decode()}"}


def plan_of(task):
    sample = SAMPLES[task]
    fields = {field: given(name, field=field) for field, name in sample.get("files", {}).items()} | SETTINGS.get(task, {})
    if "keyframes" in sample:
        fields["keyframes"] = [{"frame": at, **given(name, field="")} for at, name in zip((0, 32), sample["keyframes"], strict=True)]
    if "tracks" in sample:
        fields["tracks"] = [[[at, 128 * x, 128 * y] for at, (x, y) in zip((0, 32), path, strict=True)] for path in sample["tracks"]]
    return READER.read(Body({"prompt": IDEAS[sample["idea"]], "seed": 0, **fields}, is_json=True)).plan


@pytest.mark.slow
@pytest.mark.parametrize("task", sorted(SAMPLES.keys() - {"motion"}))  # whose prompt is a title
def test_a_sample_comes_out(examiner, task):
    frames = decode_video(run_plan(plan_of(task), stages=examiner.stages).data)
    # A retake is made in one stage, whose outlines are seldom clean.
    assert faults(frames, IDEAS[SAMPLES[task]["idea"]], must_be_clean=task != "retake") == []
