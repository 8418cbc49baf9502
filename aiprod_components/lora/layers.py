"""Map the layer names in a LoRA file to the network's own names, for every model family and training tool.

Names are compared word by word, from the end. So neither separators nor prefixes matter.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property

Shape = tuple[int, ...]
Shapes = Mapping[str, Shape]
Words = tuple[str, ...]

WORD = re.compile(r"([._/]*)([^._/]+)")  # with the separator before it
# What torch.compile, checkpointing, FSDP, DDP and PEFT put between the parts of a name.
WRAPPER = re.compile(r"(?<![^._])(orig_mod|(checkpoint|fsdp)_wrapped_module|module|base_layer)(?![^._])")
FLATTENED = ("lora_", "lycoris_")  # these trainers join their prefix to a name by underscores
# Prefixes of these words alone name the same network, so a file may mix them.
USUAL = {"base", "model", "diffusion", "transformer", "pipe", "dit", "unet", "lora", "lycoris"}
# These words change which layer a name means: `vace_blocks` are not `blocks`.
QUALIFIERS = {"single", "double", "audio", "vace", "refiner", "temporal", "spatial"}
SECOND = re.compile(r"(?<![a-z])(transformer|dit)_?2(?![^._])")  # diffusers' and DiffSynth's name of the transformer for low noise
# The other parts of a model, to which LoRAs are not applied.
OTHER_PARTS = re.compile(
    r"(?<![^_])(text_(encoders?|model|embedding_projection)|te\d?|clip_[lg]|u?m?t5(xxl)?|gemma\d?|language_model"
    r"|connectors?|vae|vocoder|controlnet)(?![^_])"
)


@dataclass(frozen=True)
class _Match:
    layer: str
    network: Words  # the unusual words of its prefix


@dataclass(frozen=True)
class LayerNames:
    """Finds a file's layers among those of a network, which has the `known` weights.

    `aliases` maps the names in the model's original code to the network's. `fixed` are weights of the network that no LoRA changes.
    `optional` matches the layers in which versions of the model differ, with underscores for dots.
    With `takes_only_pairs`, the network supports only plain pairs of low-rank factors.
    """

    known: Shapes
    aliases: Mapping[str, str] = field(default_factory=dict[str, str])
    fixed: Shapes = field(default_factory=dict[str, Shape])
    optional: re.Pattern[str] | None = None
    takes_only_pairs: bool = False

    def find(self, layers: Shapes) -> dict[str, str | None]:
        """Return the network's name of each layer, or None for one that is skipped. An unknown layer keeps the name that it has.

        All layers must have the same prefix: another one leads to another network, whose layers may be called alike.
        """
        matches = {name: match for name in layers if (match := self._match(name)) is not None}
        network = min((match.network for match in matches.values()), key=len, default=())
        own = {name: match.layer for name, match in matches.items() if match.network == network}
        return {name: None if self._skips(name, shape, layer=own.get(name)) else own.get(name, name) for name, shape in layers.items()}

    def _skips(self, name: str, shape: Shape, *, layer: str | None) -> bool:
        """Return whether a LoRA is applied without what it has under this name. `layer` is the network's name of it, if there is one."""
        if layer is not None and _fits(shape, self.known.get(layer)):
            return False
        if layer is not None and _fits(shape, self.fixed.get(layer)):
            return True
        return is_of_other_part(name) or bool(self.optional and self.optional.search("_".join(_words(name))))

    def _match(self, name: str) -> _Match | None:
        """Return the layer whose name is the longest end of this one."""
        if name in self.known:
            return _Match(name, ())
        parts = WORD.findall(WRAPPER.sub("", name.lower()))
        separators, words = [separator for separator, _ in parts], tuple(word for _, word in parts)
        for cut in range(max(len(words) - self._max_words, 0), len(words)):
            if (layer := self._by_words.get(words[cut:])) is None:
                continue
            is_flat = name.startswith(FLATTENED) or "." not in "".join(separators[cut:])
            is_whole = cut == 0 or bool(separators[cut].strip("_")) or (is_flat and not _qualifies(words[:cut], words[cut]))
            if is_whole and _is_prefix(words[:cut]):
                return _Match(layer, tuple(word for word in words[:cut] if word not in USUAL))
        return None

    @cached_property
    def _by_words(self) -> Mapping[Words, str]:
        own = {name: name for name in (*self.fixed, *self.known)}
        return {_words(name): layer for names in (self.aliases, own) for name, layer in names.items()}

    @cached_property
    def _max_words(self) -> int:
        return max(map(len, self._by_words), default=0)


def is_of_other_part(name: str) -> bool:
    """Return whether a layer or a tensor belongs to another part of the model than the network that takes LoRAs."""
    return OTHER_PARTS.search("_".join(_words(name))) is not None


def rename(name: str, replacements: Mapping[str, str]) -> str:
    """Replace patterns in a name, in their order."""
    for pattern, replacement in replacements.items():
        name = re.sub(pattern, replacement, name)
    return name


def _words(name: str) -> Words:
    return tuple(word for _, word in WORD.findall(WRAPPER.sub("", name.lower())))


def _qualifies(prefix: Words, word: str) -> bool:
    """Return whether the last word of a prefix belongs to the word behind it."""
    if (prefix[-1], word) == ("transformer", "blocks"):
        return prefix != ("lora", "transformer")
    return prefix[-1] in QUALIFIERS


def _is_prefix(words: Words) -> bool:
    """Return whether these words can name the network. With a number they name one of a list of blocks, which it lacks."""
    text = SECOND.sub("", "_".join(words))
    return not OTHER_PARTS.search(text) and not any(word.isdigit() for word in text.split("_"))


def _fits(shape: Shape, weight: Shape | None) -> bool:
    return weight is not None and shape == weight[: len(shape)]
