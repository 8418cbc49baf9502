"""All that the last release's user manual shows is still there, except what the upgrade notes name."""

import re
import shlex
from functools import cache
from pkgutil import resolve_name

import pytest
import yaml

from tests.promises.schemas import gone
from tests.promises.surface import RELEASED, ROOT, surface
from tests.support.docs.checks import check_yaml, parse

(SNAPSHOT,) = [path.parent for path in RELEASED.glob("*/surface.yaml")]
SURFACE = yaml.load((SNAPSHOT / "surface.yaml").read_bytes(), yaml.CSafeLoader)
EXAMPLES = yaml.load((SNAPSHOT / "examples.yaml").read_bytes(), yaml.CSafeLoader)
NOTES = ROOT / "docs/operating/upgrading.md"

# Every deliberate loss: a pattern of its message, and words of its row in the upgrade notes. A new snapshot empties this list.
WITHDRAWN = [
    (r"python -m benchmarks\.\w+ is gone", "`python -m benchmarks.NAME`"),
    (r"import path \S+\.families\.make_family is gone", "`make_family`"),
]


@cache
def find_losses() -> list[str]:
    today = surface()
    lost = [loss for kind, released in SURFACE.items() for loss in gone(released, today[kind], kind)]
    return lost + [f"import path {path} is gone" for path in EXAMPLES["import paths"] if not can_import(path)]


def can_import(path: str) -> bool:
    try:
        resolve_name(path)
    except ImportError, AttributeError:
        return False
    return True


def test_what_the_manual_showed_is_there() -> None:
    lost = [loss for loss in find_losses() if not any(re.fullmatch(pattern, loss) for pattern, _ in WITHDRAWN)]
    assert not lost, "\n".join(["bring these back, or add them to WITHDRAWN and to the upgrade notes:", *lost])


@pytest.mark.parametrize(("pattern", "words"), WITHDRAWN)
def test_what_is_withdrawn_is_gone_and_named_in_the_upgrade_notes(pattern: str, words: str) -> None:
    newest_notes = re.split(r"^#+ From \d.*$", NOTES.read_text(encoding="utf-8"), flags=re.MULTILINE)[1]
    assert words in newest_notes
    assert any(re.fullmatch(pattern, loss) for loss in find_losses())


@pytest.mark.parametrize("line", EXAMPLES["commands"], ids=lambda line: line[:40])
def test_a_command_line_of_the_manual_still_parses(line: str) -> None:
    parse(shlex.split(line))


@pytest.mark.parametrize("place", EXAMPLES["configs"])
def test_a_config_of_the_manual_is_still_accepted(place: str, tmp_path) -> None:
    check_yaml(EXAMPLES["configs"][place], tmp_path)


@pytest.mark.parametrize(
    ("released", "today", "said"),
    [
        ({"size": "string"}, {"size": "string", "fps": "number"}, []),
        ({"size": "string"}, {}, ["it size is gone"]),
        ({"size": "string number"}, {"size": "string"}, ["it size: number is gone"]),
        ({"size": "string required"}, {"size": "string"}, []),
        ({"size": "string"}, {"size": "string required"}, ["it size is required now"]),
        ({"size": "string"}, {"size": "string", "fps": "number required"}, ["it fps is required now"]),
        ({"size": "string"}, {"size": "string", "sound": "object", "sound.data": "string required"}, []),
        (["check", "test"], ["test"], ["it: check is gone"]),
    ],
)
def test_additions_pass_and_losses_are_named(released: object, today: object, said: list[str]) -> None:
    assert list(gone(released, today, "it")) == said
