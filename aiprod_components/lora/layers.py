"""Map the layer names in a LoRA file to the network's own names, for every model family and training tool.

Names are compared word by word, from the end, so separators do not matter. The words before the layer's name are
its prefix. For example, both `lora_unet_blocks_0_attn_q` and `diffusion_model.blocks.0.attn.q` match the network's
layer `blocks.0.attn.q`. If a file has layers of several networks, the prefixes tell them apart.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property

Shape = tuple[int, ...]
Shapes = Mapping[str, Shape]
Words = tuple[str, ...]

WORD = re.compile(r"([._/]*)([^._/]+)")  # matches a word of a name, and captures the separator before it
# Words that torch.compile, checkpointing, FSDP, DDP and PEFT insert into a module's name. They are ignored.
# The lookarounds `(?<![^._])` and `(?![^._])` require a dot, an underscore or the name's edge on each side of the word.
WRAPPER = re.compile(r"(?<![^._])(orig_mod|(checkpoint|fsdp)_wrapped_module|module|base_layer)(?![^._])")
# A name that begins like this has underscores in place of all dots, so nothing marks where its prefix ends.
FLATTENED_PREFIXES = ("lora_", "lycoris_")
# These words in a prefix do not tell networks apart, so they are ignored when prefixes are compared:
# the prefixes `transformer.` and `diffusion_model.` mean the same network, even within one file.
COMMON_PREFIX_WORDS = {"base", "model", "diffusion", "transformer", "pipe", "dit", "unet", "lora", "lycoris"}
# Words that belong to the layer's name, not to the prefix: `vace_blocks` are not `blocks`.
QUALIFIERS = {"single", "double", "audio", "vace", "refiner", "temporal", "spatial"}
# How diffusers and DiffSynth name a model's second transformer, the one for low noise.
SECOND_TRANSFORMER = re.compile(r"(?<![a-z])(transformer|dit)_?2(?![^._])")
# Matches the names of a model's other parts, such as its text encoder. LoRAs are not applied to those.
OTHER_PARTS = re.compile(
    r"(?<![^_])(text_(encoders?|model|embedding_projection)|te\d?|clip_[lg]|u?m?t5(xxl)?|gemma\d?|language_model"
    r"|connectors?|vae|vocoder|controlnet)(?![^_])"
)


@dataclass(frozen=True)
class _Match:
    """Holds the network's layer that a name in a file matches."""

    layer: str
    network: Words  # says which network the name is for: the words of its prefix, without COMMON_PREFIX_WORDS


@dataclass(frozen=True)
class LayerNames:
    """Matches the layer names in a LoRA file with the layers of a network."""

    known: Shapes  # the shape of each weight that a LoRA can change, by its layer's name
    # Maps a layer's name in the code of the model's authors to its name in the network that is loaded here.
    aliases: Mapping[str, str] = field(default_factory=dict[str, str])
    # Weights that no LoRA changes; a file's changes to them are skipped.
    fixed: Shapes = field(default_factory=dict[str, Shape])
    # Matches the names of layers that only some versions of the model have. If the network lacks such a layer, a file's
    # change to it is skipped. The pattern sees names with underscores in place of dots.
    optional: re.Pattern[str] | None = None
    is_low_rank_only: bool = False  # the network supports only plain pairs of low-rank factors

    def find(self, layers: Shapes) -> dict[str, str | None]:
        """Map each of a file's layer names to the network's name, or to None if the layer is skipped. Unknown names map to themselves.

        Only names with the same prefix are matched. Another prefix indicates another network, whose layers may have
        the same names.
        """
        attempts = {name: self._match(name) for name in layers}
        matches = {name: match for name, match in attempts.items() if match is not None}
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
        separators = [separator for separator, _ in parts]
        words = tuple(word for _, word in parts)
        for cut in range(max(len(words) - self._max_words, 0), len(words)):
            if (layer := self._by_words.get(words[cut:])) is None:
                continue
            is_flat = name.startswith(FLATTENED_PREFIXES) or "." not in "".join(separators[cut:])
            is_whole = cut == 0 or bool(separators[cut].strip("_")) or (is_flat and not _qualifies(words[:cut], words[cut]))
            if is_whole and _is_prefix(words[:cut]):
                return _Match(layer, tuple(word for word in words[:cut] if word not in COMMON_PREFIX_WORDS))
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
    text = SECOND_TRANSFORMER.sub("", "_".join(words))
    return not OTHER_PARTS.search(text) and not any(word.isdigit() for word in text.split("_"))


def _fits(shape: Shape, weight: Shape | None) -> bool:
    return weight is not None and shape == weight[: len(shape)]
