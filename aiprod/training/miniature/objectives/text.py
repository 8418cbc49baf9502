"""Train the text encoder of the miniature (the demo model).

A caption states attributes such as shape and colour, which are called "slots". In the main loss, a small classifier must
recover each slot's value from the caption's embeddings.

A second loss keeps already trained denoisers and refiners (the "readers") working with the new encoder. It compares their
cross-attention outputs for two inputs: a caption in any language through the new encoder, and the same caption in English
through the old encoder.
"""

import random
from dataclasses import replace
from pathlib import Path
from typing import Literal, Self

import torch
import torch.nn.functional as F
from einops import einsum
from jaxtyping import Bool, Float
from pydantic import Field, PositiveInt, model_validator
from torch import Tensor, nn

from aiprod.training.miniature.dataset import draw_seeds, scenes_from_seeds
from aiprod.training.miniature.objectives.cross_attention import CrossAttentionProbe
from aiprod.training.miniature.word_meanings import find_meanings
from aiprod.training.miniature.workspace import workspace_in
from aiprod.training.miniature.world.captions import Caption, write_caption
from aiprod.training.miniature.world.grammar import LANGUAGES, SLOTS
from aiprod.training.miniature.world.scenes import Scene, SceneMix
from aiprod.training.objectives.base import BaseRecipe, Objective
from aiprod_components.errors import InvalidRequestError
from aiprod_components.hub.catalogue import or_default
from aiprod_components.hub.repositories import fetch_folder, pinned
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.aiprod_v2.text_encoder import TextEncoder, TextEncoderConfig, make_tokenizer, published_config
from aiprod_components.models.checkpoint import load_model, save_model

MEANING_SCALE = 3.0  # multiplies the initial word embeddings, which `word_meanings.py` computes and calls "meanings"
UNSTATED_LABEL = 0  # the classifier's label for a slot that the caption does not state; a slot's value k has label k + 1


class TextRecipe(BaseRecipe):
    """Configures the text encoder's training."""

    component: Literal["text_encoder"]
    model: TextEncoderConfig | None = None
    pretrained: str | None = None  # a T5 or mT5 to start from, instead of `model`: a name on the hub, "default", or a folder
    # The readers, such as "denoiser". If there are any, training starts from the old encoder's weights.
    readers: tuple[str, ...] = ()
    reading_weight: float = Field(default=1.0, gt=0)  # weight of the readers' loss
    scenes_for_words: PositiveInt = 800  # this many scenes are captioned in every language, to initialize the word embeddings
    batch: PositiveInt
    pass_size: PositiveInt  # captions per forward pass; a batch is sorted by length and split into such passes
    mix: SceneMix  # the distribution of the captioned scenes
    english_share: float = Field(ge=0, le=1)  # fraction of the captions in English
    drop: float = Field(ge=0, le=1)  # a caption omits each attribute with a probability that is drawn from 0 to `drop`

    @model_validator(mode="after")
    def _check_model(self) -> Self:
        if self.model is None and self.pretrained is None:
            raise ValueError("model is missing; add it, or name a T5 as pretrained, such as google/flan-t5-small")
        return self


class SlotClassifier(nn.Module):
    """Predicts each slot's value: the slot's learned query attends to the prompt embeddings, and a linear layer classifies the result."""

    def __init__(self, encoder: TextEncoder) -> None:
        super().__init__()
        self.encoder = encoder
        width = encoder.config.output_width
        self.queries = nn.Parameter(torch.randn(len(SLOTS), width) * width**-0.5)
        # One linear layer for each slot. Its extra class is UNSTATED_LABEL.
        self.values = nn.ModuleList([nn.Linear(width, len(values) + 1) for values in SLOTS.values()])

    def read(self, embeds: Float[Tensor, "B S E"], mask: Bool[Tensor, "B S"]) -> list[Float[Tensor, "B V"]]:
        """Return the logits of each slot's V labels. `embeds` has S tokens of width E for each caption."""
        scores = einsum(embeds, self.queries, "b s e, n e -> b n s").masked_fill(~mask[:, None], float("-inf"))
        gathered = scores.softmax(dim=-1).to(embeds.dtype) @ embeds
        return [layer(gathered[:, n]) for n, layer in enumerate(self.values)]


def slot_labels(captions: list[Caption]) -> Tensor:
    """Return the class of every slot in every caption, (batch, slots)."""
    return torch.tensor(
        [
            [values.index(c.attributes[slot]) + 1 if slot in c.attributes else UNSTATED_LABEL for slot, values in SLOTS.items()]
            for c in captions
        ]
    )


class TextObjective(Objective[TextRecipe, SlotClassifier]):
    def __init__(self, recipe: TextRecipe, *, output: Path) -> None:
        super().__init__(recipe, workspace_in(output))
        if recipe.pretrained is not None and output.resolve() == SHIPPED_WEIGHTS.resolve():
            raise InvalidRequestError("pretrained would replace the miniature's text encoder; add --output FOLDER", field="output")
        published = recipe.pretrained and pinned(or_default(recipe.pretrained, part="pretrained"))
        config = recipe.model or published_config(published or "")
        self.model = SlotClassifier(TextEncoder(replace(config, tokenizer=pinned(config.tokenizer))))
        if published:
            self.model.encoder.load_published(fetch_folder(published))
        self.tokenize = make_tokenizer(self.model.encoder.config)
        self.readers = [CrossAttentionProbe(name, weights=output, device=self.device) for name in recipe.readers]
        self.teacher = load_model(TextEncoder, TextEncoderConfig, output / "text_encoder").to(self.device) if recipe.readers else None
        encoder = self.model.encoder
        if self.teacher is not None:
            known = {name: weight for name, weight in self.teacher.state_dict().items() if not name.startswith("words.")}
            encoder.load_state_dict(known, strict=False)
        if encoder.words is not None:
            scenes = scenes_from_seeds(draw_seeds(random.Random(recipe.seed), recipe.scenes_for_words), mix=recipe.mix)
            found = find_meanings(scenes, count=config.known_words, drop=recipe.drop, rng=random.Random(recipe.seed))
            encoder.words.learn(found.hashes, MEANING_SCALE * found.values, before=self.teacher and self.teacher.words)

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        pairs = sorted(self._captions(rng), key=lambda pair: len(pair[0].text.encode()))
        # Each pass has captions of similar length: their bytes differ up to threefold by script, and attention grows with the square.
        passes = [self._read(pairs[start : start + self.recipe.pass_size], rng) for start in range(0, len(pairs), self.recipe.pass_size)]
        return {name: torch.stack([figures[name] for figures in passes]).mean() for name in passes[0]}

    def _read(self, pairs: list[tuple[Caption, Caption]], rng: random.Random) -> dict[str, Tensor]:
        captions = [caption for caption, _ in pairs]
        tokens = self.tokenize([caption.text for caption in captions]).to(self.device)
        embeds = self.model.encoder(tokens)
        predictions = self.model.read(embeds, tokens.mask)
        right = slot_labels(captions).to(self.device)
        losses = [F.cross_entropy(predicted.float(), right[:, n]) for n, predicted in enumerate(predictions)]
        found = torch.stack([predicted.argmax(dim=-1) for predicted in predictions], dim=1)
        stated = right != UNSTATED_LABEL
        figures = {"loss": torch.stack(losses).mean(), "accuracy": (found == right)[stated].float().mean()}
        if self.teacher is not None:
            with torch.no_grad():
                english = self.tokenize([caption.text for _, caption in pairs]).to(self.device)
                known = self.teacher(english)
            apart = [reader.distance(embeds, tokens.mask, known, english.mask, rng=rng) for reader in self.readers]
            figures["reading"] = torch.stack(apart).mean()
            figures["loss"] = figures["loss"] + self.recipe.reading_weight * figures["reading"]
        return figures

    def finish(self) -> None:
        save_model(self.model.encoder, self.workspace.output / "text_encoder", dtype=torch.float16)

    def _captions(self, rng: random.Random) -> list[tuple[Caption, Caption]]:
        """Return captions, each with an English one that says the same."""
        return [self._pair(scene, rng) for scene in scenes_from_seeds(draw_seeds(rng, self.recipe.batch), mix=self.recipe.mix)]

    def _pair(self, scene: Scene, rng: random.Random) -> tuple[Caption, Caption]:
        language = "en" if rng.random() < self.recipe.english_share else rng.choice(LANGUAGES)
        caption = write_caption(scene, language=language, rng=rng, drop=rng.random() * self.recipe.drop)
        if language == "en" or not self.recipe.readers:
            return caption, caption
        return caption, write_caption(scene, language="en", rng=rng, slots=caption.attributes)
