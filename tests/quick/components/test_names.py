"""Names that people cannot tell apart are found, and shown so that they can."""

import random
import subprocess

import pytest

from aiprod_components.names import find_flaw, find_look_alikes, show_name


@pytest.mark.parametrize("name", ["acme", "Acme Corp.", "o'brien@example.com", "müller", "Яндекс", "ABC商事", "น้ำ", "हिन्दी"])
def test_a_plain_name_is_shown_as_it_is(name):
    assert (find_flaw(name), show_name(name)) == (None, name)


@pytest.mark.parametrize(
    "name",
    [" a", "a  b", "a\tb", "a\u00a0b", "a\u00ad", "\ufeffa", "a\u3164", "a\ufe0f", "a\u2800", "a\u2010b", "u\u0308", "p\u0430y", "\udcff"],
)
def test_a_name_with_more_than_one_sees_has_a_flaw(name):
    assert find_flaw(name) is not None


@pytest.mark.parametrize(
    ("one", "other"),
    [("straße", "STRASSE"), ("\u00fc", "u\u0308"), ("fix", "\ufb01x"), ("cop", "\u0441\u043e\u0440"), ("ABE", "\u0391\u0392\u0395")],
)
def test_names_look_alike(one, other):
    assert find_look_alikes(one, [one, other, f"{one}2"]) == [other]


def test_bash_reads_back_each_name_that_is_shown_with_escapes():
    draw = random.Random(0)
    characters = "ab1f  '\\$\r\n\t\x1b\x85\u00fc\u200b\u0430\U000e0100"
    names = ["".join(draw.choices(characters, k=draw.randint(1, 6))) for _ in range(300)]
    flawed = [name for name in names if find_flaw(name)]
    script = f"printf '%s\\0' {' '.join(map(show_name, flawed))}"
    printed = subprocess.run(["bash", "-c", script], env={"LC_ALL": "C.UTF-8"}, capture_output=True, check=True).stdout
    assert printed.decode().split("\0")[:-1] == flawed
    assert script.isascii() and script.isprintable()
