"""A request gets the LoRAs of its camera by field, by name or by the words of its prompt."""

import random

import pytest

from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES
from aiprod.training.miniature.world.scenes import SceneMix, sample_scene
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.cameras import CAMERA_MOVES
from aiprod_components.lora.files import read_lora, save_lora
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.camera import cameras_of, choose_camera
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.request.storage import dump_request, load_request
from tests.support.components.pipelines.planning import PICTURE, calls_of, needed

MINIATURE = make_family("miniature")


def loras_of(family=MINIATURE, **fields):
    """The scales of the LoRAs of each stage that has some."""
    calls = calls_of(parse_request({"prompt": "a ball", **fields}, family=family).plan(family)).values()
    return {call.stage: {use.name: use.scale for use in call.loras} for call in calls if getattr(call, "loras", ())}


@pytest.mark.parametrize("move", CAMERA_MOVES)
def test_a_move_brings_what_it_needs_in_both_stages(move):
    assert loras_of(camera=move) == {"denoiser": {"patterns": 1, f"camera_{move}": 1}, "refiner": {"patterns_refiner": 1}}


@pytest.mark.parametrize(
    "fields", [{}, {"prompt": "a ball, static camera"}, {"prompt": "a dolly inside"}, {"prompt": "a ball, dolly in", "camera": "none"}]
)
def test_other_requests_get_no_lora(fields):
    assert loras_of(**fields) == {}


@pytest.mark.parametrize("words", ["across the room", "along a wall", "through a door", "revealing a cube", "following it"])
def test_a_move_may_go_on_with_its_way_or_its_aim(words):
    assert loras_of(prompt=f"a ball, dolly out {words}") == loras_of(camera="dolly_out")


def test_the_field_counts_before_the_prompt():
    assert loras_of(prompt="a ball, dolly in", camera="jib_up") == loras_of(prompt="A JIB-UP shot of a ball")


def test_a_named_lora_keeps_its_scale_beside_a_control_and_a_first_frame():
    given = needed()["ic_lora"] | {"image": {"picture": PICTURE}, "control_scale": 0.9, "prompt": "a ball, dolly in"}
    worn = loras_of(**given, loras=[{"name": "camera_jib_up", "scale": 0.5}])["denoiser"]
    assert worn == {"distilled": 1, "patterns": 1, "camera_jib_up": 0.5, "canny": 0.9}


def test_captions_of_all_languages_get_their_camera():
    rng = random.Random(0)
    for language in LANGUAGES * 4:
        scene = sample_scene(rng, mix=SceneMix(patterns=0.4, cameras=0.4))
        text = write_caption(scene, language=language, rng=rng).text
        lora = choose_camera("auto", prompt=text, named=[], family=MINIATURE)
        is_ordinary = (scene.camera, scene.pattern) == ("static", "plain")
        assert (lora and lora.camera) == (None if is_ordinary else scene.camera.replace(" ", "_")), text


def test_a_job_that_is_older_than_the_field_keeps_its_plan():
    record, _ = dump_request(parse_request({"prompt": "a ball, dolly in"}, family=MINIATURE))
    del record["camera"]
    assert calls_of(load_request(record, media=bytes, family=MINIATURE).plan(MINIATURE))["draft"].loras == ()


def test_a_first_frame_is_made_without_the_loras_that_its_video_declines():
    request = parse_request({"prompt": "a ball, dolly in", "camera": "none", "first_frame_model": "miniature"}, family=MINIATURE)
    plan = plan_video(request, family=MINIATURE, families={"miniature": MINIATURE})
    assert not any(getattr(step.call, "loras", ()) for step in plan.steps)


def notes_of(prompt):
    return [each for each in parse_request({"prompt": prompt}, family=MINIATURE).warnings_for(MINIATURE) if each.startswith("camera")]


@pytest.mark.parametrize(
    "prompt",
    [
        "a ball, no dolly in",
        "Don't use a slow dolly-in.",
        "a ball without any pan, tilt or dolly in",
        "no zoom, dolly in, or shake",
        "avoid: jib up",
        "a dolly in is not wanted",
        "pan instead of dolly in",
        '{"scene": "a ball", "dolly in": false}',
        "ein Ball, keine Kamerafahrt nach vorn",
        "una pelota, sin dolly in",
        "pas de travelling vers la gauche",
        "мяч, без dolly in",
        "一个球，不要 dolly in",
        "Dolly in a red dress sings",
        "he rolls the dolly out.",
        "dolly in, then dolly out",
    ],
)
def test_a_move_that_is_denied_or_unclear_is_not_made_and_the_answer_says_so(prompt):
    assert loras_of(prompt=prompt) == {}
    (note,) = notes_of(prompt)
    assert "no move is applied" in note


@pytest.mark.parametrize(
    "prompt",
    [
        "no people, dolly in",
        "He is not sad. A dolly in shot.",
        "a dim hall as the camera dollies in",
        "no dolly out; slow dolly in on a ball",
    ],
)
def test_a_move_that_is_asked_for_is_made_and_named(prompt):
    assert "camera_dolly_in" in loras_of(prompt=prompt)["denoiser"]
    (note,) = notes_of(prompt)
    assert "applies lora 'camera_dolly_in'" in note


def test_each_chunk_has_the_move_of_its_prompt_or_keeps_the_one_before():
    fields = {"prompt": "dolly in", "next_prompts": ["a ball", "dolly out", "no dolly out"], "num_frames": 105}
    calls = calls_of(parse_request(fields, family=MINIATURE).plan(MINIATURE))
    moves = [[use.name for use in calls[name].loras if "camera" in use.name] for name in ("draft", "draft_2", "draft_3", "draft_4")]
    assert moves == [["camera_dolly_in"], ["camera_dolly_in"], ["camera_dolly_out"], []]


def test_a_lora_with_a_wrong_header_displaces_none(tmp_path):
    for name, header in {"needy": {"camera": "jib_up", "needs": "gone"}, "misspelt": {"camera": "jib-up"}}.items():
        save_lora(read_lora(MINIATURE.lora("camera_static").path), tmp_path / f"{name}.safetensors", metadata=header)
    family = make_family("miniature", loras=str(tmp_path))
    assert cameras_of(family)["jib_up"].name == "camera_jib_up" and "the moves are" in family.loras["misspelt"].fault


def test_a_published_lora_is_known_by_the_name_of_its_file(tmp_path):
    name = "ltx-2-19b-lora-camera-control-dolly-out"
    save_lora(read_lora(MINIATURE.lora("camera_static").path), tmp_path / f"{name}.safetensors", metadata={})
    family = make_family("miniature", loras=str(tmp_path))
    assert loras_of(family, prompt="the camera dollies out") == {"denoiser": {name: 1}, "refiner": {name: 1}}
    assert loras_of(family, prompt="she pulls back the curtain") == {}


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"camera": "pan"}, "must be one of auto, none, dolly_in"),
        ({"camera": "jib_up", "loras": [{"name": "camera_static"}]}, "leave one out"),
        ({"camera": "jib_up", "family": make_family("aiprod", weights="random")}, "describe the move in the prompt"),
    ],
)
def test_a_move_that_cannot_be_made_is_refused(fields, said):
    with pytest.raises(InvalidRequestError, match=said) as refused:
        loras_of(**fields)
    assert refused.value.field == "camera"
