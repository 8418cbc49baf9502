"""Find the direction in prompt embedding space that sets a new trigger word's tokens apart from all others.

A LoRA whose down-projection is this direction changes what the word means, and leaves prompts without it nearly as they are.
"""

from collections.abc import Iterable

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.tensors import PromptEmbeds

RIDGE = 1e-3  # regularization that is added to the known tokens' second-moment matrix, relative to its mean diagonal
WORD_TOKEN_FRACTION = 1 / 12  # assumed fraction of a prompt's tokens that belong to the word
WORD_PROJECTION = 100.0  # the direction is scaled so that the word's tokens project onto it with this RMS; more learns the word faster


def word_direction(with_word: Iterable[PromptEmbeds], known: Iterable[PromptEmbeds]) -> Float[Tensor, "1 E"]:
    """Return the direction along which the tokens of `with_word` are largest, relative to the tokens of the `known` prompts.

    This is the top generalized eigenvector of the two sets' second-moment matrices.
    """
    word_tokens = _tokens(with_word)
    known_tokens = _tokens(known)
    known_moments = known_tokens.T @ known_tokens / len(known_tokens)
    penalty = RIDGE * known_moments.diagonal().mean() * torch.eye(len(known_moments)).double()
    whitening = torch.linalg.inv(torch.linalg.cholesky(known_moments + penalty))
    _, vectors = torch.linalg.eigh(whitening @ (word_tokens.T @ word_tokens / len(word_tokens)) @ whitening.T)
    direction = vectors[:, -1:].T @ whitening
    # The tokens with the largest projections are taken to be the word's.
    count = max(round(WORD_TOKEN_FRACTION * len(word_tokens)), 1)
    word_projections = (word_tokens @ direction.T).abs().flatten().topk(count).values
    return (WORD_PROJECTION * direction / word_projections.square().mean().sqrt()).float()


def _tokens(prompts: Iterable[PromptEmbeds]) -> Float[Tensor, "N E"]:
    return torch.cat([prompt.embeds[prompt.mask].double().cpu() for prompt in prompts])
