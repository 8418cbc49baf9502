"""Find negations in a prompt, so that "no dolly in" does not select a camera LoRA.

A phrase in the prompt, such as "dolly in", normally selects a camera LoRA. The word lists here cover all languages
in which there are such phrases. A prompt's language is unknown, so all lists apply to every prompt. An ordinary word
may therefore be mistaken for another language's negation, and then no LoRA is selected. The response says so, and
the user can select the LoRA with the request's field `camera`.
"""

import re

# Negating words, separated by whitespace: in English, in other languages with Latin script, and in other scripts.
ENGLISH = """
no not never without nor neither none nothing cannot dont doesnt avoid avoids avoiding avoided except exclude excluding
zero forbid forbidden prohibited banned disable disabled remove skip omit refrain unlike negative unwanted false
"""
OTHER_LATIN = """
nicht kein keine keinen keinem keiner ohne nie niemals statt anstatt vermeide vermeiden keng ouni niet geen zonder nooit gjin sûnder
sonder ikke ikkje ingen uden uten utan inte aldrig aldri ekki engin án ikki uttan pas sans aucun aucune jamais éviter évitez évite ni
nunca jamás ningún ninguna evita evitar evite não nenhum nenhuma senza nessun nessuna evitare sen sens ensin
chentza nu fără ne ni nije nema bez brez żadnego żadnej nikdy žádný žiadny nem nélkül nincs ilman älä ilma ära ez gabe nuk
mhux mingħajr heb ddim níl gan hep ket yok değil olmadan olmasın hayır deyil emas däl bê tidak tanpa bukan jangan
teu walang huwag dili không đừng bila hakuna hapana tsy babu kò láìsí kāore kaua
"""
OTHER_SCRIPTS = """
не нет без ни никаких никакого ніяких ні няма нема нест жоқ емес жок эмес юк түгел үгүй δεν χωρίς όχι μην μη ոչ չի առանց არ გარეშე
לא בלי ללא אין ניט נישט لا بدون دون لن لم ليس بلا نه نہیں بغیر بێ नहीं न बिना मत नाही छैन না নয় ছাড়া নহয় નથી વગર ਨਹੀਂ ਬਿਨਾਂ ନାହିଁ
இல்லை இல்லாமல் வேண்டாம் లేదు లేకుండా వద్దు ಇಲ್ಲ ಬೇಡ ഇല്ല വേണ്ട නැත නෑ 안 말고 금지
"""
# These negations are also common words in English or another language, so they count only near the camera phrase:
# as one of the two words before it, or as the word after it.
AMBIGUOUS_WORDS = "ba chan dim ei gun hindi mai mana net ní non nun ora pa sem sense sin sine stop stops tak"
ADJACENT_NEGATIONS = frozenset(AMBIGUOUS_WORDS.split())
NEGATIONS = frozenset((ENGLISH + OTHER_LATIN + OTHER_SCRIPTS).split())
# Negations that are not single words: English n't, French n', and scripts without spaces.
# The pattern searches normalized text, which has spaces around punctuation: "don't" has become "don ' t".
NEGATION_PATTERN = re.compile(
    r"n ['’] t | n ['’] | instead of | rather than "
    r"|不|没|沒|无|無|禁止|避免|勿|别|別|唔|冇|ない|なし|なく|せず|ません|않|없|하지 마|ไม่|ห้าม|ບໍ່|មិន|គ្មាន|မပါ"
)


def find_negation(before: str, after: str) -> str | None:
    """Return a word that may negate a camera phrase, or None.

    `before` and `after` are the texts on either side of the phrase, normalized by `cameras.normalize_text`.
    """
    if joined := NEGATION_PATTERN.search(f" {before} {after} "):
        return joined[0].strip().replace(" ' ", "'")
    earlier = before.split()
    later = after.split()
    neighbours = [*earlier[-2:], *later[:1]]
    found = [word for word in (*earlier, *later) if word in NEGATIONS]
    found += [word for word in neighbours if word in ADJACENT_NEGATIONS]
    return found[0] if found else None
