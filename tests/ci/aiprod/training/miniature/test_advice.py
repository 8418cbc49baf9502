"""What the miniature says of requests that it cannot draw, before it begins."""

import base64
import random
import re

import numpy as np
import pytest
import torch
from matplotlib.cbook import get_sample_data
from PIL import Image

from aiprod.training.miniature.playground_greetings import GREETINGS, ideas_of
from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod.training.miniature.world.render import render_frames
from aiprod.training.miniature.world.scenes import Scene, SceneMix, SceneObject, sample_scene
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.media.output.encode import encode_chunks, encode_still
from aiprod_components.miniature.advice import warn_of_prompts
from aiprod_components.miniature.prompts import read_prompt
from deployments.service.parsing.body import Body
from testbed.servers.api import READER
from tests.support.footage import CLIPS, footage
from tests.support.parameters import slow_but

BALL = SceneObject("ball", "red", "big", "moves right", "slowly", (0.0, 0.0))


def warnings(prompt="a red ball", **fields):
    said = READER.read(Body({"prompt": prompt, **fields}, is_json=True)).warnings
    said = tuple(each for each in said if not each.startswith("camera: "))  # which name the move that a prompt has chosen
    assert all(re.search(r"`aiprod serve (.+?)`", each)[1] in CATALOGUE for each in said)
    return said


def url(data, kind):
    return f"data:{kind};base64,{base64.b64encode(data).decode()}"


def world(pattern="plain"):
    return render_frames([Scene((BALL,), "navy", pattern)], num_frames=33, height=128, width=128, frame_rate=16.0)


def test_a_warning_says_what_the_model_draws_and_stays_short():
    assert warn_of_prompts(["a red ball", "an orange star on a gray background"]) is None
    said = (
        "This demo model did not understand: {}. "
        "It draws one ball, square, triangle, star, ring or cross on a ground of black, gray, navy, brown or teal, "
        'such as "a big orange ball moves right slowly on a navy background"; anything else needs a real model, on a GPU and with the '
        "extra diffusers: `aiprod serve wan2.2-5b`"
    )
    assert warn_of_prompts(["a cat", "a Cat at sunset"]) == said.format("Cat, sunset")
    assert warn_of_prompts(["a green ball on a white background"]) == said.format("white background")
    assert warn_of_prompts(["a Zorb moves", "my ball"], loras=["zorb", "my-two"]) is None
    many = [f"wrd{number}" for number in range(100)]
    assert warn_of_prompts([" ".join(many)]) == said.format(f"{', '.join(many[:12])} and 88 more")


def test_colours_are_judged_by_what_has_them():
    assert warn_of_prompts(["a red ball on a dark blue background"]) is None
    assert warn_of_prompts(["a red ball on a blue background"]).startswith("This demo model did not understand: blue background.")
    assert "has no Black ball: a thing is red, " in warn_of_prompts(["a Black ball on a gray background"])


@pytest.mark.parametrize("clip", slow_but(CLIPS, "bikes"))
def test_real_clips_are_warned_of(clip):
    video = {"video_url": url(footage(clip).read_bytes(), "video/mp4")}
    body = Body({"prompt": "a red ball", "reference_video": video, "num_frames": 9}, is_json=True)
    assert any("real footage needs a real model" in said for said in READER.read(body).warnings)


PROMPTS = {
    "a cat walking on a beach": "en",
    "A woman in a café drinks tea, cinematic": "en",
    "dog": "en",
    "a cat playing piano": "en",
    "a bird": "en",
    "indoor garden": "en",
    "Eine Katze läuft am Strand": "de",
    "ein roter Ball und ein blaues Quadrat": "de",
    "un gato camina por la playa": "es",
    "un chat marche sur la plage": "fr",
    "un gatto cammina sulla spiaggia": "it",
    "um gato anda na praia": "pt",
    "кошка идёт по пляжу": "ru",
    "一只猫在海滩上散步": "zh-Hans",
    "猫が浜辺を歩いている": "ja",
    "고양이가 해변을 걷는다": "ko",
    "czerwony kot": "pl",
    "punainen zorb": "fi",
    "czerwony kot idzie po plaży": "pl",
    "een kat loopt langzaam op het strand": "nl",
    "แมวเดินบนชายหาด": "th",
}


@pytest.mark.parametrize("prompt", PROMPTS)
def test_the_recommended_prompt_is_an_idea_of_the_page_in_the_prompts_language(prompt):
    language, said = PROMPTS[prompt], warn_of_prompts([prompt])
    assert re.search(r'such as "(.+?)"', said)[1] == ideas_of(language)[0]
    assert language == "en" or said.startswith(GREETINGS[language]["intro"])


@pytest.mark.slow
def test_no_idea_of_any_language_is_warned_of():
    assert [idea for language in LANGUAGES for idea in ideas_of(language) if warn_of_prompts([idea])] == []


@pytest.mark.parametrize(
    ("prompt", "is_warned"),
    [
        ("a red star spinning above a blue ring", True),
        ("a red ball and a blue square", True),
        ("a red ball and another big ball", True),
        ("a ball and a square", True),
        ("a red ball and a blue square on a white background", True),
        ("a red ball on a white background", False),
        ("a ball above a ball", True),
        ("a red ball and another ball", True),
        ("a red ball rolls from one side to another, then the ball grows", False),
        ("red balls bouncing", True),
        ("ein roter Ball auf weißem Hintergrund", True),
        ("赤いボールと青い四角", True),
        ("a red ball bounces, then the ball grows", False),
        ("a red ball crosses the screen on a dark blue background", False),
        ("a five-pointed star that is red moves in a circle", False),
    ],
)
def test_two_things_are_warned_of(prompt, is_warned):
    assert ("cannot draw two things" in "".join(warnings(prompt))) == is_warned


@pytest.mark.slow
def test_captions_of_every_language_are_read_for_their_things_and_patterns():
    """The grammar that wrote them knows what they say. Its rules change some words, which are then missed."""
    rng, mix, missed, wrong = random.Random(3), SceneMix(two_objects=0.5, patterns=0.5, cameras=0.5, pairs="all"), [], []
    captions = [write_caption(sample_scene(rng, mix=mix), language=language, rng=rng) for language in LANGUAGES for _ in range(10)]
    for caption in captions:
        said, has_two = read_prompt(caption.text), "relation" in caption.attributes
        wrong += [caption.text] * (said.has_several_objects and not has_two)
        missed += [caption.text] * (
            (has_two and not said.has_several_objects) or ("pattern" in caption.attributes) != bool(said.values("pattern"))
        )
    assert wrong == [] and len(missed) <= 0.01 * len(captions), missed


@pytest.mark.parametrize(
    ("fields", "way_out"),
    [
        ({"camera": "dolly_left"}, "Make the background striped, dotted or checkered"),
        ({"prompt": "a red ball, dolly left"}, "Make the background striped"),
        ({"loras": [{"name": "camera_jib_up"}]}, "Make the background striped"),
        ({"prompt": "赤いボール", "camera": "dolly_in"}, "縞模様の"),
        ({"camera": "dolly_in", "given": "plain"}, "Give an image with a pattern"),
        ({"camera": "dolly_in", "given": "dots"}, None),
        ({"prompt": "a red ball on a striped navy background", "camera": "dolly_left"}, None),
        ({"camera": "static"}, None),
    ],
)
def test_a_camera_that_moves_on_plain_ground_is_warned_of(fields, way_out):
    if pattern := (fields := dict(fields)).pop("given", None):
        fields["input_reference"] = {"image_url": url(encode_still(world(pattern)[0, 0], format="png"), "image/png")}
    assert [way_out in said for said in warnings(**fields)] == ([True] if way_out else [])


def test_real_footage_is_warned_of_wherever_the_model_would_draw_it():
    with get_sample_data("grace_hopper.jpg") as file:
        photo = torch.from_numpy(np.array(Image.open(file).resize((160, 160))))
    pan = torch.stack([photo[:128, frame : frame + 128] for frame in range(33)])[None]
    pan[0, :3] = 0  # it fades in
    real, drawn = ({"video_url": url(encode_chunks([clip], frame_rate=16.0), "video/mp4")} for clip in (pan, world("stripes")))
    for fields in ({"control": "canny"}, {"control": "flow"}, {"pipeline": "retake", "from_seconds": 1, "to_seconds": 2}):
        (said,) = warnings(reference_video=real, **fields)
        assert "cannot follow or retake a video of anything else" in said
        assert warnings(reference_video=drawn, **fields) == ()
    assert warnings(reference_video=real, control="depth", reference_shows="control") == ()


def test_a_large_retake_is_warned_of():
    clip = {"video_url": url(encode_chunks([world()], frame_rate=16.0), "video/mp4")}
    fields = {"prompt": "a red ball", "reference_video": clip, "from_seconds": 1, "to_seconds": 2, "size": "256x256"}
    (said,) = READER.read(Body(fields, is_json=True)).warnings
    assert said.endswith("since it draws at 256x256; ask for 96x96")
