"""Write captions for training clips with a vision-language model, on a server with OpenAI's chat API such as vLLM or Ollama."""

import base64
import io
import os
from collections.abc import Sequence
from typing import Any

import httpx2
from PIL import Image

from aiprod_components.errors import UnavailableError

KEY_VARIABLE = "AIPROD_CAPTION_KEY"  # the environment variable with the server's API key
TIMEOUT_SECONDS = 300.0  # the timeout for one clip


class ServerCaptioner:
    """Captions clips by calling `model` on the server at `url`. The URL ends in /v1."""

    max_concurrent_calls = 4

    def __init__(self, url: str, *, model: str) -> None:
        key = os.environ.get(KEY_VARIABLE)
        self._url = f"{url.rstrip('/')}/chat/completions"
        self._model = model
        self._client = httpx2.Client(timeout=TIMEOUT_SECONDS, headers={"Authorization": f"Bearer {key}"} if key else {})

    def describe(self, images: Sequence[Image.Image], instruction: str) -> str:
        """Return the caption for a clip's frames. Raises UnavailableError with the server's message if the request fails."""
        image_parts = [{"type": "image_url", "image_url": {"url": _as_url(image)}} for image in images]
        content: list[Any] = [*image_parts, {"type": "text", "text": instruction}]
        try:
            response = self._client.post(self._url, json={"model": self._model, "messages": [{"role": "user", "content": content}]})
            response.raise_for_status()
            choice = response.json()["choices"][0]
            caption = choice["message"]["content"]
            if choice.get("finish_reason") in ("length", "content_filter"):  # the text may be unfinished reasoning, or half a sentence
                raise UnavailableError(f"the answer was cut off ({choice['finish_reason']}); allow the model more tokens, or name another")
            # The content is null if the model has refused, or if its reasoning has used up all tokens.
            return caption if isinstance(caption, str) else ""
        except httpx2.HTTPStatusError as error:
            raise UnavailableError(f"{self._url} answered {error.response.status_code}: {error.response.text[:200]}") from error
        except (httpx2.HTTPError, ValueError, LookupError, TypeError) as error:
            raise UnavailableError(f"{self._url} gave no caption ({type(error).__name__}: {error})") from error


def _as_url(image: Image.Image) -> str:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=90)
    return f"data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}"
