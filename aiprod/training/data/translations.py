"""Read the file NAME.mp4.translations.json, which holds a caption's translations. Training uses them as further captions."""

from pathlib import Path

from pydantic import Field, ValidationError

from aiprod.training.data.files import printable_name
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_json
from aiprod_components.files.written_values import Strict

TRANSLATIONS_ENDING = ".translations.json"


class Translations(Strict):
    """Holds the translations of a clip's caption."""

    caption: str  # the caption that was translated, stored so that a later edit is noticed
    languages: dict[str, str]  # the translated text, by language name
    # If the clip's caption was edited, the translations of its older versions: earlier[caption][language] is a text.
    # They are kept because the user may have corrected them by hand.
    earlier: dict[str, dict[str, str]] = Field(default_factory=dict[str, dict[str, str]])

    def of(self, caption: str) -> dict[str, str]:
        """Return the translations of a caption, by language."""
        return self.languages if caption == self.caption else self.earlier.get(caption, {})

    def adding(self, caption: str, language: str, text: str) -> "Translations":
        """Return a copy with `text` as the translation of `caption`, which becomes the current caption."""
        by_caption = self.earlier | {self.caption: self.languages}
        earlier = {other: texts for other, texts in by_caption.items() if other != caption}
        return Translations(caption=caption, languages=self.of(caption) | {language: text}, earlier=earlier)


def translations_file(video: Path) -> Path:
    return video.with_name(video.name + TRANSLATIONS_ENDING)


def read_translations(file: Path) -> Translations:
    """Read a translations file. Raises InvalidRequestError if it is damaged."""
    try:
        return Translations.model_validate(read_json(file, error_type=InvalidRequestError))
    except (ValidationError, InvalidRequestError) as error:
        form = '{"caption": "a text", "languages": {"German": "ein Text"}}'
        raise InvalidRequestError(f"{printable_name(file.name)} cannot be read; delete it, or write it as {form}", field="data") from error
