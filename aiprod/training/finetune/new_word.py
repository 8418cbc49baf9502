"""Find the direction in prompt embedding space that sets a new trigger word's tokens apart from all others.

Fine-tuning can use this direction as the fixed down-projection of a LoRA on the layer that reads the prompt. Other tokens
project onto it only weakly. So the LoRA changes what the word means, and leaves prompts without the word nearly as they are.
"""

from collections.abc import Iterable

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.tensors import PromptEmbeds

# Ridge regularization for the second-moment matrix in `word_direction`, as a fraction of the matrix's mean diagonal value.
RIDGE = 1e-3
WORD_TOKEN_FRACTION = 1 / 12  # assumed fraction of a prompt's tokens that belong to the word
# The direction is scaled so that the projections of the word's tokens have this RMS. With a higher value, the word is learnt faster.
WORD_PROJECTION = 100.0


def word_direction(with_word: Iterable[PromptEmbeds], without_word: Iterable[PromptEmbeds]) -> Float[Tensor, "1 E"]:
    """Return the direction along which the tokens of `with_word` are largest, relative to the tokens of the `without_word` prompts.

    `with_word` are the prompts that contain the trigger word, and `without_word` are prompts without it.
    The direction is the top generalized eigenvector of the two sets' second-moment matrices. E is the embedding size.
    """
    word_tokens = _tokens(with_word)
    known_tokens = _tokens(without_word)
    known_moments = known_tokens.T @ known_tokens / len(known_tokens)
    ridge = RIDGE * known_moments.diagonal().mean() * torch.eye(len(known_moments)).double()
    # After whitening, the known tokens are equally large in all directions. An ordinary eigenvector then solves the problem.
    whitening = torch.linalg.inv(torch.linalg.cholesky(known_moments + ridge))
    _, vectors = torch.linalg.eigh(whitening @ (word_tokens.T @ word_tokens / len(word_tokens)) @ whitening.T)
    direction = vectors[:, -1:].T @ whitening  # `eigh` puts the eigenvector with the largest eigenvalue last
    # `word_tokens` has every token of `with_word`. The tokens with the largest projections are taken to be the word itself.
    count = max(round(WORD_TOKEN_FRACTION * len(word_tokens)), 1)
    word_projections = (word_tokens @ direction.T).abs().flatten().topk(count).values
    return (WORD_PROJECTION * direction / word_projections.square().mean().sqrt()).float()


def _tokens(prompts: Iterable[PromptEmbeds]) -> Float[Tensor, "N E"]:
    return torch.cat([prompt.embeds[prompt.mask].double().cpu() for prompt in prompts])
