"""Settings that other tools write into prompts are taken or refused, and prose stays prose."""

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from aiprod.cli.videos.batch_rows import read_rows
from aiprod.cli.videos.inline_options import split_prompt
from aiprod_client import VideoSettings
from aiprod_components.errors import InvalidRequestError

PICTURE = "https://example.com/a.png"
TAKEN = {
    "a boat --w 832 --h 480 --f 81 --d 42": {"width": 832, "height": 480, "num_frames": 81, "seed": 42},
    "a boat --n low quality, blurry --s 20 --l 4.5": {
        "negative_prompt": "low quality, blurry",
        "num_inference_steps": 20,
        "guidance_scale": 4.5,
    },
    f"a boat --i {PICTURE} --fs 3": {"input_reference": PICTURE, "flow_shift": 3},
    '--prompt "a boat" --negative_prompt "text --v 2" --cfg_scale 7': {"negative_prompt": "text --v 2", "guidance_scale": 7},
    "a boat, --seed=7 --size 64x96": {"seed": 7, "size": "64x96"},
    "<lora:ink:0.5> a boat, <lora:glow>": {"loras": [{"name": "ink", "scale": 0.5}, {"name": "glow", "scale": 1.0}]},
    f"a boat@@{PICTURE}": {"input_reference": PICTURE},
}
REFUSED = [
    *("a boat --ar 16:9", "a boat --s 250", "a boat --no red cars", "a boat --style raw", "a boat --tile", "a boat —ar 16:9"),
    *("a boat --d 1 --cn depth.mp4", "a boat --d many", "a boat --d 1 --seed 2", "--prompt 'a boat' --sampler_name Euler a"),
    *("a boat -fps 24 -motion 2", "a boat <lora:ink:1:0.5>", "a boat <hypernet:ink:1>", "a boat@@clip.mp4", "a boat|a.png"),
    *("a boat --style oil painting", "a boat --camera zoom in", "一只船--ar 16:9"),
    *("Negative prompt: blur", "a boat, seed=7", "a boat::2 a lake::1", f"{PICTURE} a boat", 'a boat{"reference_path": "a"}'),
]
PROSE = [
    *("a boat -- slowly -- sinks", "a boat--slowly--sinks", "the sea --calm and blue-- at dawn", "a boat --slowly-- sinks"),
    *("a boat --drifting far away", "a close-up - 4k - 35 mm", "a city —circa 1920", "a lake at -5 degrees, f/1.8, 16:9"),
    *("(red:1.3) boat", "steps: 3 of stone", "a sign says me@example.com", "a < b: c > d", "a boat --- a lake"),
]


@pytest.fixture
def read(tmp_path):
    def row_of(text, **options):
        (tmp_path / "a.txt").write_text(text, encoding="utf-8")
        (row,) = read_rows(tmp_path / "a.txt", VideoSettings(), **options)
        return row

    return row_of


@pytest.mark.parametrize("line", TAKEN)
def test_clear_settings_become_fields(read, line):
    notes = []
    row = read(line, say=notes.append)
    assert (row.id, row.body) == ("00001-a-boat", {"prompt": "a boat", **TAKEN[line]}), row.error
    assert "--plain-prompts" in notes[0]


@pytest.mark.parametrize("line", REFUSED)
def test_other_settings_fail_their_row_unless_prompts_are_plain(read, line):
    assert "--plain-prompts" in read(line).error
    assert read(line, plain_prompts=True).body == {"prompt": line}


@pytest.mark.parametrize("line", PROSE)
def test_prose_stays_as_it_is(read, line):
    assert read(line).body == {"prompt": line}


def test_a_cell_is_read_like_a_line_but_openais_shape_is_sent_as_it_is(read):
    written = {"prompt": "a boat --d 7"}
    assert read(json.dumps(written)).body == {"prompt": "a boat", "seed": 7}
    assert "seed twice" in read(json.dumps({**written, "seed": 8})).error
    assert read(json.dumps({"body": written})).body == written


@settings(max_examples=200, derandomize=True, deadline=None)
@given(st.lists(st.sampled_from([*" -\"'=,\n7", "a", " --d", " --n", " --prompt", "@@", "a.png", "<lora:a", ":1", ">"]), max_size=12))
def test_any_prompt_is_kept_whole_or_gives_settings_or_is_refused(pieces):
    written = "".join(pieces)
    try:
        prompt, found = split_prompt(written)
    except InvalidRequestError:
        return
    assert prompt == written or found or "--prompt" in written
