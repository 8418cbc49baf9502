"""A language model's answer becomes a prompt in H3's sections."""

import pytest

from aiprod_components.models.text.prompt_sections import FORMS

H3 = FORMS["h3"]
PROMPT = "a fox runs over snow"
SCENE = "integrated_multimodal_description: [Shot 1] A red fox runs over snow."


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (
            "Sure!\n**Scene:** A red fox\nruns over snow.\n\n- sounds: Snow crunches.\nMusic: N/A",
            f"{SCENE}\n\noverall_soundscape: Snow crunches.\n\nnon_diegetic_music: N/A",
        ),
        ("Scene: a draft</think>\nScene: A red fox runs over snow.", SCENE),
        ("A red fox runs over snow.", SCENE),
        (f"Scene: A red fox runs over snow.\nMusic: {H3.sections[2].instruction}", SCENE),
        ("Sounds: Snow crunches.", ""),
        ("I cannot help with that.", ""),
    ],
)
def test_an_answer_is_read_by_its_labels(answer, expected):
    assert H3.read_answer(answer, prompt=PROMPT) == expected


def test_a_prompt_in_the_form_is_recognized():
    assert H3.is_met_by(SCENE) and not H3.is_met_by(PROMPT)
