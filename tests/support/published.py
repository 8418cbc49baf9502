"""Small published models, fetched from the Hugging Face Hub by their names."""

import pytest
from huggingface_hub import is_offline_mode

from aiprod_components.errors import CheckpointError, HubAwayError
from aiprod_components.hub.repositories import fetch_folder


def published(name, *, with_weights=True):
    """Return a model's folder in the cache, or skip the test where the hub cannot be reached."""
    try:
        return fetch_folder(name, with_weights=with_weights)
    except CheckpointError as error:
        if not isinstance(error, HubAwayError) and not is_offline_mode():
            raise
        pytest.skip(f"the hub is not reachable: {error}")
