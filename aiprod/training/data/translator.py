"""Translate captions into other languages with the captioning model, and save the translations in a file beside each clip."""

import re
from collections.abc import Callable, Sequence

from aiprod.training.data.captions import REFUSAL, THINK_END, THINK_START, Captioner
from aiprod.training.data.files import printable_name
from aiprod.training.data.prefetcher import prefetching
from aiprod.training.data.rows import Row, normalize_caption
from aiprod.training.data.translations import Translations, read_translations, translations_file
from aiprod.training.data.triggers import TRIGGER_PLACEHOLDER
from aiprod_components.errors import AiprodError, InvalidRequestError, shown
from aiprod_components.files.presence import exists
from aiprod_components.files.user_files import write_file
from aiprod_components.models.text.languages import find_language, find_script, languages

INSTRUCTION = (
    "Translate this description of a video into {language}. Keep names and words in square brackets as they are. "
    "Answer with the translation alone.\n\n{caption}"
)
# Matches a language code such as de or pt-BR. Lao, Ewe and Twi look like codes, but are names of languages.
LANGUAGE_CODE = re.compile(r"(?!lao$|ewe$|twi$)[a-z]{2,3}([-_]\w+)?", re.IGNORECASE)
# Models wrap their answers: they begin with "Here is the translation:", or put the text in quotes. Both are removed.
ANNOUNCEMENT = re.compile(r"^[^:\n]*\btranslat(ion|ed)\b[^:\n]*:\**", re.IGNORECASE)
QUOTED = re.compile(r'["“„«「]([^"“”„«»「」]*)["”“»」]')


def parse_languages(text: str) -> list[str]:
    """Return the languages' English names: "de, Swahili" gives German and Swahili. Raises InvalidRequestError for an unknown code."""
    known = {key.casefold(): each.name for each in languages().values() for key in (each.code, each.name)}
    entries = [entry.split() for entry in re.split("[,;]", text)]
    # Split an entry into words only if all are codes: "de ja" is two languages, but "Swiss German" is one.
    words = list[str]()
    for entry in entries:
        are_codes = all(map(LANGUAGE_CODE.fullmatch, entry))
        words += entry if are_codes else [" ".join(entry)]
    for word in words:
        if LANGUAGE_CODE.fullmatch(word) and word.casefold() not in known:
            way_out = f"write the language's English name, such as Dutch, or one of {', '.join(languages())}"
            raise InvalidRequestError(f"--languages has the unknown code {shown(word)}; {way_out}", field="languages")
    return list(dict.fromkeys(known.get(word.casefold(), word.title()) for word in words))


def find_untranslated(rows: Sequence[Row], wanted: Sequence[str]) -> list[Row]:
    """Return the rows (clips) that lack one of the `wanted` languages. Of several rows for one file, only the first counts."""
    # In a dict the last value for a key wins, so go backwards to keep each file's first row. The result is reversed back.
    first_rows = {row.video: row for row in reversed(rows) if row.caption and not row.error}
    return [row for row in reversed(first_rows.values()) if set(wanted) - set(row.languages)]


def translate_captions(rows: Sequence[Row], captioner: Captioner, *, wanted: Sequence[str], watch: Callable[[int], None]) -> dict[str, str]:
    """Translate each clip's caption into the `wanted` languages that it lacks. Return an error message for each clip that failed.

    The messages are keyed by the clips' names. `watch` is called with the number of clips that are done.
    """
    errors: dict[str, str] = {}

    def translate(row: Row) -> None:
        for language in wanted:
            try:
                _add_language(row, language, captioner)
            except (AiprodError, OSError) as error:
                errors[row.name] = printable_name(str(error))

    with prefetching(translate, rows, threads=captioner.max_concurrent_calls) as coming:
        for done, (_, translated) in enumerate(coming, 1):
            translated.result()
            watch(done)
    return errors


def _add_language(row: Row, language: str, captioner: Captioner) -> None:
    file = translations_file(row.video)

    def read() -> Translations:
        return read_translations(file) if exists(file) else Translations(caption=row.caption, languages={})

    if read().of(row.caption).get(language, "").strip():
        return
    text = _translation(row.caption, language, captioner)
    translations = read()  # again, since the user may have corrected one meanwhile
    if not translations.of(row.caption).get(language, "").strip():
        write_file(file, translations.adding(row.caption, language, text).model_dump_json(indent=2, exclude_defaults=True) + "\n")


def _translation(caption: str, language: str, captioner: Captioner) -> str:
    """Return the model's translation. Raises InvalidRequestError if it is clearly none; its quality is not checked."""
    answer = captioner.describe([], INSTRUCTION.format(language=language, caption=caption))
    text = normalize_caption(ANNOUNCEMENT.sub("", answer.rpartition(THINK_END)[2].partition(THINK_START)[0].strip()))
    if quoted := QUOTED.fullmatch(text):
        text = quoted[1].strip()
    has_lost_trigger = TRIGGER_PLACEHOLDER.search(caption) and not TRIGGER_PLACEHOLDER.search(text)
    if not text or REFUSAL.match(text) or has_lost_trigger or not _may_be_in(language, text, source=caption):
        raise InvalidRequestError(f"the model gave no {language} translation: {shown(text)}; name a larger --model", field="model")
    return text


def _may_be_in(language: str, text: str, *, source: str) -> bool:
    """Return False for a text in another script, one that has stayed English, and a copy of its source."""
    found = find_language(text)
    if found is not None and found.name == language:
        return True
    script = next((each.script for each in languages().values() if each.name == language), None)
    is_english = found is not None and found.code == "en"
    return text != source and not is_english and script in (None, find_script(text))
