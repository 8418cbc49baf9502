"""The page's ideas and samples for the miniature come out: the judge finds each stated attribute in their videos.

pytest -m slow tests/ci/deployments/playground/test_ideas.py
"""

import base64

import pytest

from aiprod.training.miniature.playground_greetings import ideas_of
from aiprod.training.miniature.playground_samples import FOLDER, SAMPLES
from aiprod.training.miniature.quality.examiner import Examiner
from aiprod.training.miniature.quality.ideas import (
    EXAMPLES,
    MAX_SCORE,
    MIN_IDEAS,
    PHRASINGS,
    SPARE_EXAMPLES,
    IdeaFinder,
    describe,
    read_ideas,
)
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod_components.architectures import make_family
from aiprod_components.local import run_plan
from aiprod_components.media.decode import decode_video
from deployments.service.parsing.body import Body
from testbed.servers.api import READER
from tests.support.judged import faults, stated

SEEDS = range(12)
RETAKEN_FROM = 13  # the first frame of the latent in which the sample's span begins
SHARES = 4  # of the seeds, which the ideas take in turn
IDEAS = ideas_of("en")
FIND_AGAIN = "run: python -m aiprod.training.miniature.quality.ideas"
# What the page adds to a sample's files.
SETTINGS = {
    "follow": {"pipeline": "ic_lora"},
    "retake": {"pipeline": "retake", "from_seconds": 1.03, "to_seconds": 2.06},
    "hear": {"pipeline": "audio_to_video"},
}


def translations(example):
    english = describe(example).text
    return [ideas[english] for ideas in read_ideas().values() if english in ideas]


@pytest.fixture(scope="module")
def examiner():
    return Examiner(make_family("miniature"))


@pytest.mark.slow
@pytest.mark.parametrize("prompt", IDEAS)
def test_an_example_comes_out_with_its_share_of_the_seeds(examiner, prompt):
    seeds = SEEDS[IDEAS.index(prompt) % SHARES :: SHARES]
    assert [(seed, fault) for seed in seeds for fault in faults(examiner.frames({"prompt": prompt, "seed": seed}), prompt)] == []


def test_each_idea_says_what_the_miniature_knows():
    assert len(IDEAS) >= 4
    assert [prompt for prompt in IDEAS if not {"shape", "colour", "motion"} <= stated(prompt).keys()] == []


@pytest.mark.slow
@pytest.mark.parametrize("example", [each for each in (*EXAMPLES, *SPARE_EXAMPLES) if translations(each)], ids=" ".join)
def test_the_translations_are_those_of_the_shipped_weights(examiner, example):
    """Judging them all again takes over an hour. So the denoiser reads all, and the judge sees the three that are read worst."""
    finder = IdeaFinder(examiner)
    shares = {text: finder.misread([text], example)[0] for text in translations(example)}
    assert max(shares.values()) <= MAX_SCORE, FIND_AGAIN
    worst, english = sorted(shares, key=shares.get)[-3:], describe(example).text
    assert [text for text in worst if faults(examiner.frames({"prompt": text, "seed": 0}), english)] == [], FIND_AGAIN


@pytest.mark.slow
def test_a_language_that_is_read_badly_gets_spare_ideas(examiner):
    found = IdeaFinder(examiner).find("am")
    assert len(found) == MIN_IDEAS and found.keys() - set(IDEAS)


def test_every_language_has_some_ideas_in_the_words_of_its_lexicon():
    examples = {describe(each).text: each for each in (*EXAMPLES, *SPARE_EXAMPLES)}
    assert [describe(each).text for each in EXAMPLES] == IDEAS
    assert {language for language, ideas in read_ideas().items() if len(ideas) >= MIN_IDEAS} == set(LANGUAGES)
    for language, ideas in read_ideas().items():
        for english, text in ideas.items():
            assert text in (describe(examples[english], language=language, phrasing=each).text for each in range(PHRASINGS)), FIND_AGAIN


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
    return READER.read(Body({"prompt": IDEAS[0], "seed": 0, **fields}, is_json=True)).plan


@pytest.mark.slow
@pytest.mark.parametrize("task", sorted(SAMPLES.keys() - {"motion"}))  # whose prompt is a title
def test_a_sample_comes_out(examiner, task):
    frames = decode_video(run_plan(plan_of(task), stages=examiner.stages).data)
    if task == "retake":
        # The frames before the span are the source's, compressed twice. The judge takes their fringes for unknown colours.
        source = decode_video((FOLDER / SAMPLES[task]["files"]["reference_video"]).read_bytes())
        assert (frames[:RETAKEN_FROM].float() - source[:RETAKEN_FROM].float()).abs().mean() < 1  # of 255
        frames = frames[RETAKEN_FROM:]
    assert faults(frames, IDEAS[0]) == []
