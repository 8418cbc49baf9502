"""Choose the LoRA that moves the camera, from the request's field `camera` or from phrases in the prompt.

For example, "dolly in" in a prompt selects the LoRA for that move, and "no dolly in" does not.
The patterns below are matched against a normalized prompt, which is in lower case and has spaces around each word.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.cameras import CAMERA_MOVES, normalize_phrases, normalize_text, usual_phrases
from aiprod_components.families.negations import find_negation
from aiprod_components.lora.description import LoraFile

CAMERAS = ("auto", "none", *CAMERA_MOVES)  # the values of the field `camera`
STATIC = "static"  # the "move" of a camera that stands still
# Punctuation that ends a sentence or a clause, in several scripts. A negation usually applies only to its own clause.
SENTENCE_END = re.compile(r"[.!?;。؟।]")
CLAUSE_END = re.compile(r"[,、،]| but ")
# In a list, a negation also applies after a comma: "no pan, tilt or dolly in". Three kinds of word indicate a list:
# "or" and "nor" in several languages, the names of camera moves, and words that begin a list of things to avoid.
LIST_WORDS = re.compile(r" (n?or|oder|noch|ou|ni|или|pans?|panning|tilts?|zooms?|zooming|dolly|jib|avoid|negative|without) |或")
# A dolly and a jib are also pieces of equipment, and Dolly is a name. So a phrase that begins with one of these words
# counts as a move only if its clause mentions the camera, or if the text after the phrase matches `AFTER_MOVE`.
AMBIGUOUS_MOVE_WORDS = (" dolly ", " jib ", " dollies ", " jibs ")
AFTER_MOVE = re.compile(
    r"$|\W|(shots?|moves?|movement|motion|camera|on|onto|to|towards?|from|as|while|and|then|over|past|with|\w+ly"
    r"|across|along|around|through|revealing|showing|following|tracking) "
)
# Thai, Lao and Khmer, in which a space ends a clause, not a word
SPACES_END_CLAUSES = re.compile(r"[\u0e00-\u0eff\u1780-\u17ff]")
WORDS_AFTER = 4  # the number of words after a phrase that are searched for a negation
ARTICLE = re.compile(r" (the|his|her|their|my|its)$")  # "the dolly" or "his jib" is a piece of equipment, not a move


@dataclass(frozen=True)
class CameraGuess:
    """The LoRA that a prompt clearly asks for, if any. `note` tells the client how the prompt was interpreted."""

    lora: LoraFile | None = None
    note: str | None = None


@dataclass(frozen=True)
class _Mention:
    """One of a LoRA's trigger phrases, found at the characters [start, end) of a prompt."""

    lora: LoraFile
    phrase: str
    start: int
    end: int


def cameras_of(family: Family) -> dict[str, LoraFile]:
    """Return the family's camera LoRAs, by the move that each makes."""
    # Leave out LoRAs that have an error (`fault`) or need a control video, and then LoRAs that depend on an unusable LoRA.
    usable = {name: lora for name, lora in family.loras.items() if lora.fault is None and lora.control is None}
    found = {lora.camera: lora for lora in usable.values() if usable.keys() >= set(lora.needs)}
    return {move: found[move] for move in CAMERA_MOVES if move in found}


def choose_camera(camera: str, *, prompt: str, named: Sequence[LoraFile], family: Family) -> LoraFile | None:
    """Return the camera LoRA to add to the LoRAs that the request has `named`, or None if none is needed.

    `camera` is the request's field. Raises InvalidRequestError for a move that cannot be made.
    """
    if moving := [lora for lora in named if lora.camera]:
        if camera in CAMERA_MOVES and (own := next((lora for lora in moving if lora.camera != camera), None)):
            raise InvalidRequestError(f"camera is {camera}, and lora {own.name!r} makes {own.camera}; leave one out", field="camera")
        return None
    if camera == "auto":
        return guess_camera(prompt, family).lora
    loras = cameras_of(family)
    if camera in CAMERA_MOVES and camera not in loras:
        way_out = f"there is {', '.join(loras)}" if loras else "leave it out, and describe the move in the prompt"
        raise InvalidRequestError(f"camera {camera} needs a LoRA that {family.name} does not have; {way_out}", field="camera")
    return loras.get(camera)


def guess_camera(prompt: str, family: Family) -> CameraGuess:
    """Find the one move that a prompt names and does not negate. A move takes precedence over a static camera."""
    loras = cameras_of(family)
    text = normalize_text(prompt.replace("\n", ";")) if loras else ""
    requested: dict[str | None, _Mention] = {}
    doubt = None
    for mention in _find_mentions(text, list(loras.values())):
        if (reason := _doubt_of(mention, text)) is None:
            requested.setdefault(mention.lora.camera, mention)
        elif _is_about_camera(mention):
            doubt = f"{mention.phrase.strip()!r} {reason}"
    still = requested.pop(STATIC, None)
    if len(requested) > 1:
        doubt = f"{' and '.join(repr(each.phrase.strip()) for each in requested.values())} are different moves"
    chosen = next(iter(requested.values())) if len(requested) == 1 else still
    if chosen is not None and _is_about_camera(chosen) and len(requested) < 2:
        note = f"camera: {chosen.phrase.strip()!r} in the prompt applies lora {chosen.lora.name!r}; set camera to decide yourself"
        return CameraGuess(chosen.lora, note)
    note = doubt and f"camera: no move is applied, since in the prompt {doubt}; set camera to decide yourself"
    return CameraGuess(chosen and chosen.lora, note)


def _find_mentions(text: str, loras: Sequence[LoraFile]) -> Iterator[_Mention]:
    """Yield the phrases in a text, without those that are a part of a longer one."""
    present = [(lora, phrase) for lora in loras for phrase in lora.phrases if phrase in text]
    is_taken = bytearray(len(text))
    for lora, phrase in sorted(present, key=lambda each: -len(each[1])):
        for found in re.finditer(re.escape(phrase), text):
            start = found.start() + phrase.startswith(" ")
            end = found.end() - phrase.endswith(" ")
            if not all(is_taken[start:end]):
                is_taken[start:end] = b"\1" * (end - start)
                yield _Mention(lora, phrase, start, end)


def _is_about_camera(mention: _Mention) -> bool:
    """Return whether a phrase is about the camera. A static-camera LoRA may also have phrases for what it draws, such
    as a pattern.
    """
    return mention.lora.camera != STATIC or mention.phrase in normalize_phrases(usual_phrases(STATIC))


def _doubt_of(mention: _Mention, text: str) -> str | None:
    """Return why a phrase may not ask for its move, or None."""
    *earlier, before = CLAUSE_END.split(SENTENCE_END.split(text[: mention.start])[-1])
    rest = SENTENCE_END.split(text[mention.end :])[0]
    after = CLAUSE_END.split(rest)[0]
    if not _is_about_camera(mention):
        near = " ".join(before.split()[-1:]), ""
    elif SPACES_END_CLAUSES.match(mention.phrase):
        near = before.rpartition(" ")[2], after.partition(" ")[0]
    else:
        is_listed = LIST_WORDS.search(f"{','.join(earlier)},{before}") or " or " in rest
        near = ",".join((*earlier, before)) if is_listed else before, _beginning_of(after)
    if negation := find_negation(*near):
        return f"stands beside {negation!r}"
    is_bare = mention.phrase.startswith(AMBIGUOUS_MOVE_WORDS) and " camera " not in before and not after.startswith(" shot")
    if is_bare and (ARTICLE.search(before.rstrip()) or not AFTER_MOVE.match(after.lstrip())):
        return "may not be about the camera"
    return None


def _beginning_of(clause: str) -> str:
    """Return the words that can deny a phrase before them, as in "dolly in is not wanted" or "dolly in: no"."""
    own, _, after_colon = clause.partition(":")
    words = own.split()[:WORDS_AFTER]
    return " ".join([*words, *after_colon.split()] if len(after_colon.split()) < WORDS_AFTER else words)
