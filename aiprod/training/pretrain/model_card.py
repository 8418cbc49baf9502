"""Write the model card of a model that the user has pretrained.

The card may be published, so it must not reveal the training captions or any local path.
"""

import shlex
from collections.abc import Sequence

from aiprod.training.finetune.estimate import format_duration
from aiprod.training.markdown import as_block, as_code, as_model_card, as_sample, as_table, as_text
from aiprod.training.model_upload import REPOSITORY_PLACEHOLDER
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS
from aiprod.training.pretrain.planner import ModelRun
from aiprod.training.pretrain.quality import Quality
from aiprod.training.pretrain.recipe import ESTIMATORS, ModelRecipe
from aiprod.training.pretrain.stage_2 import read_comparison
from aiprod.training.pretrain.tables import parts_table, quality_table, stage_2_table
from aiprod.training.pretrain.text import count_terms
from aiprod_components.hub.repositories import is_named
from aiprod_components.models.text.video_vocabulary import NUM_TERMS

# The model card's YAML front matter, which the Hugging Face Hub reads.
METADATA = {"license": "other", "pipeline_tag": "text-to-video", "tags": ["text-to-video", "image-to-video", "aiprod"]}


def make_model_card(run: ModelRun, quality: Quality, videos: Sequence[str]) -> str:
    """Return the model card as Markdown. `videos` are the paths of the sample videos, one for each of the recipe's prompts."""
    recipe = run.recipe
    size = run.recipe.preset  # the model's title and the configs of its networks
    name = REPOSITORY_PLACEHOLDER.decode()  # publishing replaces this placeholder by the repository's name
    backbone = size.backbone
    spans = run.footage.trained  # the pieces of clips that were used for training
    # The text encoder learns an embedding for each of a fixed list of filming terms, such as "dolly zoom".
    # Count the terms that occur in the captions.
    terms = count_terms(caption for span in spans for caption in span.captions)
    # A text encoder from the Hub is shown by its name, without "@REVISION". A local folder is not shown, to hide its path.
    encoder = as_code(recipe.text_encoder.partition("@")[0]) if is_named(recipe.text_encoder) else "one from a folder"
    # `recipe.weights` is set if the training started from an earlier model.
    beginning = "" if recipe.weights is None else ", beginning with an earlier model"
    earlier_knowledge = "" if recipe.weights is None else ", and what that model knew"
    with_audio = "with audio" if recipe.sound else "without audio"
    num_clips = len({span.digest for span in spans})
    prompt = shlex.quote(recipe.prompts[0] if recipe.prompts else "a prompt")
    samples = [as_sample(video, text) for video, text in zip(videos, recipe.prompts, strict=True)]
    paragraphs = [
        f"# {size.model.title}",
        (
            f"A video diffusion model {with_audio}, trained with AIPROD on "
            f"{num_clips} clips of {format_duration(run.footage.seconds)} in all{beginning}. "
            f"It has learnt videos of {recipe.video.describe()} at {recipe.size.frame_rate:g} a second, and makes longer ones in chunks. "
            f"It knows only what its clips show{earlier_knowledge}."
        ),
        (
            f"Its denoiser and its refiner have {backbone.attention_blocks} attention and {backbone.convolution_blocks} convolution blocks "
            f"of width {backbone.width}, on latents of {backbone.latent_channels} channels. Its text encoder is {encoder}, frozen; "
            f"the captions have taught it {terms} of AIPROD's {NUM_TERMS} terms of filming."
        ),
        _languages(run),
        *samples,
        "## Use",
        as_block(f"aiprod generate {prompt} --model {name}\naiprod serve {name}"),
        _abilities(recipe),
        "## Quality",
        as_table(quality_table(quality)),
        *_stage_2(run),
        "## Training",
        as_table(parts_table(run)),
        "## Licence",
        "The model's owner has not named one yet. The text encoder keeps its own licence.",
    ]
    return as_model_card(METADATA, paragraphs)


def _stage_2(run: ModelRun) -> list[str]:
    comparison = read_comparison(run.recipe, run.progress)
    return [] if comparison is None else [f"Stage 2 {comparison.describe()}.", as_table(stage_2_table(comparison))]


def _languages(run: ModelRun) -> str:
    named = ", ".join(map(as_text, run.footage.languages)) or "not recognized"
    return f"The languages of its captions: {named}. It has not been tested in others, even if its text encoder reads them."


def _abilities(recipe: ModelRecipe) -> str:
    controls = ", ".join(f"`{part}`" for part in ("canny", "flow", *OPTIONAL_CONTROLS) if part in recipe.parts)
    sentences = [
        (
            "It offers the pipelines `ti2vid_two_stages`, `ti2vid_one_stage`, `distilled`, `keyframe_interpolation`, "
            f"and `ic_lora` with the controls {controls}."
        )
    ]
    for part, estimator in recipe.estimators.items():
        arg = f"--arg {ESTIMATORS[part]}={estimator if is_named(estimator) else 'FOLDER'}"
        sentences.append(f"To find the {part} in a reference video, serve it with {as_code(arg)}.")
    if moves := [f"`{move}`" for part, move in CAMERA_PARTS.items() if part in recipe.parts]:
        sentences.append(f"A request's `camera` can be {', '.join(moves)}.")
    return " ".join(sentences)
