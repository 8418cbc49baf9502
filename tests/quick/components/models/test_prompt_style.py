"""Instructions for prompt enhancement, and the check of the answers."""

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.models.text.prompt_style import find_answer_error, make_instruction, read_answer, repair_answer, shorter_forms

MAX_BYTES = make_family("miniature").limits.max_prompt_bytes
PROMPT = "a red ball bounces"


def question(prompt: str) -> str:
    return make_instruction(prompt, before=(), max_bytes=MAX_BYTES)


ANSWERS = {
    "Style: cinematic, a ball": "Style: cinematic, a ball",
    '"**Style:** film noir , a man is walking."': "Style: film noir, a man is walking.",
    "<think>\nStyle: x, y\n</think>\nStyle: anime, a ball, spinning": "Style: anime, a ball, spinning",
    "风格：电影感，一个球正在弹跳。": "风格: 电影感, 一个球正在弹跳。",
    "A ball is bouncing.": "",
    "Style: cinematic": "",
    "Style: cinematic, <rest>": "",
    "Style: A winter morning.\n\nA fox is running, and snow is falling.": "Style: A winter morning, A fox is running, and snow is falling.",
    "Style: A winter morning.\n\nI hope this helps! Shall I change anything?": "",
    "Style: anime, a ball\nStyle: cinematic": "Style: anime, a ball",
    "Style: , a ball": "",
    "": "",
}


@pytest.mark.parametrize("answer", ANSWERS)
def test_a_prompt_is_found_in_the_answer(answer: str) -> None:
    assert read_answer(answer, prompt="a fox runs") == ANSWERS[answer]


@pytest.mark.parametrize(
    ("prompt", "answer", "repaired"),
    [
        ("a cat walking", "The cat walks, its paws touching the sand.", "The cat walks, its paws touching the sand."),
        ("a fox runs", 'Sure! Here it is:\n\nNew prompt: "A fox is running in snow."\nI hope it helps.', "A fox is running in snow."),
        ("a fox runs", "1. A fox is running.\n2. Snow falls. Snow falls.", "A fox is running. Snow falls."),
        ("a red fox runs", "A fox is running in snow.", "a red fox runs. A fox is running in snow."),
        ("红球弹跳", "一个红色的球正在弹跳。", "一个红色的球正在弹跳。"),
        ("红球弹跳", "我无法回答。", ""),
        ("a fox runs", "I cannot describe a fox that runs.", ""),
        ("a fox runs", "A fox runs.", ""),
        ("a fox runs", "The sun is setting over a lake.", ""),
        ("a fox runs", "Style: <style>, <rest>", ""),
    ],
)
def test_an_answer_without_the_form_is_repaired_if_it_adds_to_the_prompt(prompt: str, answer: str, repaired: str) -> None:
    assert repair_answer(answer, prompt=prompt) == repaired


def test_an_answer_is_shortened_by_whole_sentences() -> None:
    assert shorter_forms("A 2.5 m fox. It runs! 雪。") == ["A 2.5 m fox. It runs! 雪。", "A 2.5 m fox. It runs!", "A 2.5 m fox."]


def test_a_description_may_begin_a_new_line_in_every_script() -> None:
    assert read_answer("风格：电影感\n一个红色的球正在弹跳。", prompt="红球弹跳") == "风格: 电影感, 一个红色的球正在弹跳。"


def test_an_answer_in_another_language_or_script_than_the_prompt_is_refused() -> None:
    french = "Style: documentaire, une petite boule orange est dans la rue avec un chien."
    assert "not in English" in find_answer_error(french, prompt="a small orange ball", max_bytes=MAX_BYTES)
    korean = "빨간 공이 튀고 있다"
    assert find_answer_error(f"Style: 영화, {korean}", prompt=korean, max_bytes=MAX_BYTES) is None
    assert "script, HANGUL" in find_answer_error("Style: cinematic, a red ball is bouncing", prompt=korean, max_bytes=MAX_BYTES)


def test_an_answer_may_be_exactly_as_long_as_a_prompt() -> None:
    enhanced = "Style: cinematic, a red ball is in the grass and it is bouncing"
    assert find_answer_error(enhanced, prompt=PROMPT, max_bytes=len(enhanced)) is None
    assert "and a prompt at most" in (find_answer_error(enhanced, prompt=PROMPT, max_bytes=len(enhanced) - 1) or "")


def test_line_breaks_of_a_prompt_become_spaces() -> None:
    assert "Prompt: a ball {prompt} bounces" in question("a ball\n\n {prompt}\tbounces")


def test_the_requested_length_follows_the_family_s_limit() -> None:
    assert "at most 450 characters" in question("a red ball") and "at most 150 characters" in question("红色的球在这里")
    assert "at most 600 characters" in make_instruction("a red ball", before=(), max_bytes=4000)


def test_a_detected_language_is_named_in_the_instruction() -> None:
    assert "Write in German, the language of the prompt." in question("ein roter Ball auf der Wiese")
    assert "Write in the language of the prompt." in question("빨간 공이 튀고 있다")


@pytest.mark.parametrize(
    ("prompt", "answer", "is_kept"),
    [
        ("a soldier of World War I", "A soldier of World War I runs through mud.", True),
        ("a cat on a beach", "As an AI language model, describing a cat on a beach is not possible.", False),
        ("🐱", "Hello there, nice day.", False),
    ],
)
def test_a_repair_keeps_the_prompts_own_words_and_no_refusal(prompt, answer, is_kept):
    assert repair_answer(answer, prompt=prompt) == answer * is_kept
