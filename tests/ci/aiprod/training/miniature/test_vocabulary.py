"""Which words of a prompt the miniature does not know."""

import random
import subprocess
import sys

import pytest

from aiprod.training.miniature.world.captions import write_caption
from aiprod.training.miniature.world.grammar import PHRASINGS
from aiprod.training.miniature.world.scenes import SceneMix, sample_scene
from aiprod_components.miniature.vocabulary import unknown_words
from tests.support.aiprod.training.miniature.languages import every_language


@every_language
def test_every_word_of_a_caption_is_known(language: str) -> None:
    rng, mix = random.Random(5), SceneMix(two_objects=0.5, patterns=0.5, cameras=0.5, pairs="all")
    for number in range(30):
        caption = write_caption(sample_scene(rng, mix=mix), language=language, rng=rng, phrasings=PHRASINGS[number % 2])
        assert unknown_words(caption.text) == [], caption.text


UNKNOWN = {
    "a cat surfs on a wave at sunset": ["cat", "surfs", "wave", "sunset"],
    "Eine Katze surft bei Sonnenuntergang auf einer Welle": ["Katze", "surft", "Sonnenuntergang", "Welle"],
    "un chat surfe sur une vague au coucher du soleil": ["chat", "surfe", "vague", "coucher", "soleil"],
    "un gato surfea una ola al atardecer": ["gato", "surfea", "ola", "atardecer"],
    "un gatto fa surf su un'onda al tramonto": ["gatto", "fa", "surf", "onda", "tramonto"],
    "um gato surfa uma onda ao pôr do sol": ["gato", "surfa", "onda", "sol"],
    "кошка катается на волне на закате": ["кошка", "катается", "волне", "закате"],
    "一只猫在日落时冲浪": ["猫", "日落", "冲浪"],
    "一隻貓在日落時衝浪": ["貓", "日落", "衝浪"],
    "夕日の中で猫が波に乗っている": ["夕日", "猫", "波", "乗"],
    "a red ball and a 🐈": ["🐈"],
    "aappaluttoq arsaq": ["aappaluttoq", "arsaq"],
}


@pytest.mark.parametrize("prompt", UNKNOWN)
def test_the_unknown_words_are_named_in_their_order(prompt: str) -> None:
    assert unknown_words(prompt) == UNKNOWN[prompt]


@pytest.mark.parametrize(
    "prompt",
    [
        "Red balls, bouncing!",
        "the BALL moved to the left, then it bounced",
        "une etoile jaune tourne lentement",
        "ein roter Ball und ein blaues Quadrat",
        "赤いボール、青い背景",
        "un ballon rouge saute à côté d'une sphère bleue",
        "ein kleiner blauer Kreis fliegt schnell nach oben im Bild",
        "un balón azul rueda de izquierda a derecha junto a una estrella",
        "жёлтый мячик быстро скачет рядом с розовой звёздочкой",
        "黄色的圆球在粉色星星旁边快速跳动",
        "छोटा नीला प्लस",
        "ลูกบอลสีแดง",
        "كرة حمراء والكاميرا ثابتة",
        "",
        "?!",
    ],
)
def test_other_endings_cases_accents_and_everyday_synonyms_are_no_unknown_words(prompt: str) -> None:
    assert unknown_words(prompt) == []


def test_torch_is_not_needed() -> None:
    code = (
        "import sys; from aiprod_components.miniature import advice; advice.warn_of_prompts(['a cat']); assert 'torch' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", code], check=True)
