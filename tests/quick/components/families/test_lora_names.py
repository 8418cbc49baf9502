"""The halves of a pair find their transformers by their names, and other names are left alone."""

import random
from pathlib import Path

import pytest

from aiprod_components.lora.names import NoiseRangeGuess, guess_noise_ranges, look_like_a_pair, stage_1_kind, steps_in_name


def noises(*names):
    halves = guess_noise_ranges(frozenset(names))
    return [halves[name].noise for name in names]


@pytest.mark.parametrize(
    "pair",
    [
        ("film_v2_hinoise", "film_v2_lownoise"),
        ("FilmHiNoise", "FilmLoNoise"),
        ("filmhighnoise", "filmlownoise"),
        ("film-HN", "film-LN"),
        ("wan22_H_film_LoRA", "wan22_L_film_LoRA"),
        ("Wan22HighDance-000030", "Wan22LowDance-000045"),
        ("dance_high_e40_final", "dance_low_epoch55_final"),
        ("high_dance_high_rank", "low_dance_low_rank"),
        ("dance_high_noise_low_rank", "dance_low_noise_low_rank"),
        ("low_angle_hi", "low_angle_lo"),
        ("WAN22_I2VHIGH", "WAN22_I2VLOW"),
        ("舞蹈高噪", "舞蹈低噪"),
    ],
)
def test_each_half_finds_its_transformer(pair):
    assert noises(*pair) == ["high", "low"]


def test_a_word_that_is_no_mark_by_itself_needs_a_partner():
    names = ("say_hi", "high_heels", "low_angle", "yellow_car", "thigh", "glow", "film_LoRA", "highres_fix", "lowres_fix", "x_h264")
    names += ("sky_high", "GetLow")
    assert set(noises(*names)) == {"both"}
    assert guess_noise_ranges(frozenset(("say_hi", "say_lo")))["say_hi"] == NoiseRangeGuess("high", partner="say_lo")


@pytest.mark.parametrize("name", ["texas_2_step", "12steps_recovery", "dance-4-steps", "old_distillery", "lightning_storm"])
def test_a_name_that_may_say_what_a_lora_shows_sets_nothing(name):
    file = Path(f"{name}.safetensors")
    assert (steps_in_name(file), stage_1_kind(file)) == (None, None)


def test_a_word_of_the_subject_does_not_pair_with_another_files_mark():
    assert noises("HIGH_low_angle_e10", "HIGH_low_angle_e20") == ["high", "high"]
    assert noises("Wan_HIGH_high_heels_v1", "Wan_LOW_high_heels_v1", "Wan_LOW_high_heels_v2") == ["high", "low", "low"]
    assert noises("LOW_thigh", "low_noise_model") == ["low", "low"]


def test_pairs_in_one_folder_do_not_disturb_each_other():
    draw, expected = random.Random(0), {}
    for _ in range(100):
        subject, joint = "".join(draw.choices("cdfgkmpqs", k=8)), draw.choice("_- .")
        marks = draw.choice([("high", "low"), ("Hi", "Lo"), ("HN", "LN"), ("H", "L"), ("hinoise", "LowNoise")])
        order = draw.sample(range(3), 3)
        for noise, mark in zip(("high", "low"), marks, strict=True):
            words = (subject, mark, f"e{draw.randrange(99)}")
            expected[joint.join(words[place] for place in order)] = noise
        expected[subject] = "both"
    assert noises(*expected) == [*expected.values()]


@pytest.mark.parametrize(
    ("one", "other", "is_suspect"),
    [
        ("dance_high_final", "dance_low_best", True),
        ("dance_t1", "dance_t2", True),
        ("dance", "dance_low", True),
        ("film_grain", "film_noir", False),
        ("high_heels", "wan_lightning_low_noise", False),
    ],
)
def test_names_that_cannot_be_told_apart_look_like_a_pair(one, other, is_suspect):
    assert look_like_a_pair(one, other) == look_like_a_pair(other, one) == is_suspect
