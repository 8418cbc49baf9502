"""Find the direction in prompt embedding space that sets a new trigger word's tokens apart from all others.

A LoRA whose down-projection is this direction changes what the word means, and leaves prompts without it nearly as they are.
"""

from collections.abc import Iterable

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.tensors import PromptEmbeds

MINIMUM = 1e-3  # regularization of the known prompts' second moments, relative to their mean energy
OF_THE_WORD = 1 / 12  # assumed fraction of a prompt's tokens that belong to the word
REACH = 100.0  # RMS projection of the word's tokens onto the direction; a larger one learns the word faster


def word_direction(with_word: Iterable[PromptEmbeds], known: Iterable[PromptEmbeds]) -> Float[Tensor, "1 E"]:
    """Return the direction with the most energy in prompts that have the word, relative to those that lack it.

    It is the first generalized eigenvector of the second moments of both.
    """
    new, old = _tokens(with_word), _tokens(known)
    energy = old.T @ old / len(old)
    whitened = torch.linalg.inv(torch.linalg.cholesky(energy + MINIMUM * energy.diagonal().mean() * torch.eye(len(energy)).double()))
    _, vectors = torch.linalg.eigh(whitened @ (new.T @ new / len(new)) @ whitened.T)
    direction = vectors[:, -1:].T @ whitened
    of_the_word = (new @ direction.T).abs().flatten().topk(max(round(OF_THE_WORD * len(new)), 1)).values
    return (REACH * direction / of_the_word.square().mean().sqrt()).float()


def _tokens(prompts: Iterable[PromptEmbeds]) -> Float[Tensor, "N E"]:
    return torch.cat([prompt.embeds[prompt.mask].double().cpu() for prompt in prompts])
