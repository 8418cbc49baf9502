"""Choose the languages that a test runs with."""

import pytest

from aiprod.training.miniature.world.grammar import LANGUAGES
from tests.support.parameters import slow_but

FIRST_LANGUAGES = {"en", "zh-Hans", "zh-Hant", "es", "fr", "ja", "de", "it", "pt", "ru"}
every_language = pytest.mark.parametrize("language", slow_but(LANGUAGES, *FIRST_LANGUAGES))
