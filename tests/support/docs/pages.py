"""Extract the code blocks of the handwritten pages, and the commands in those blocks."""

import re
import shlex
import textwrap
from dataclasses import dataclass, replace
from pathlib import Path

ROOT = Path(__file__).parents[3]
GENERATED = re.compile(r"\A# .*\n\n(Generated|Written) ")
MANUAL = sorted((ROOT / "docs").rglob("*.md"))
BENCHMARKS = sorted(page for page in (ROOT / "benchmarks").glob("*.md") if page.stem != "README")
TEXTS = {path: path.read_text(encoding="utf-8") for path in (ROOT / "README.md", *MANUAL, *BENCHMARKS)}
PAGES = {path.stem: text for path, text in TEXTS.items() if not GENERATED.match(text)}
ASSIGNMENT = re.compile(r"[A-Z_]+=")
FENCED = re.compile(
    r"^(?: *<!-- (?P<marker>[^\n]*) -->\n)? *```(?P<language>\w*)\n(?P<code>.*?)^ *```",
    re.MULTILINE | re.DOTALL,
)
# The comment on the line before a block; docs/internals/developing.md describes each form.
MARKER = re.compile(
    r"not run: (?P<skipped>(?:`[^`]+` (?:and )?)*)needs? (?P<need>.+)"
    r"|run by (?P<test>tests/\S+\.py::test_\w+)"
    r"|exits with (?P<exit_code>\d+)"
    r"|not output: (?P<content>.+)"
)


@dataclass(frozen=True)
class Block:
    page: str
    line: int
    language: str
    code: str
    marker: str = ""
    output: str | None = None  # the text block that follows it directly

    def __str__(self):
        return f"{self.page}.md:{self.line}"

    def marked(self, field):
        """Return a group of MARKER, or an empty text."""
        found = MARKER.fullmatch(self.marker)
        return (found and found[field]) or ""

    @property
    def skipped(self):
        """The first words of the commands that cannot run, in a block whose others can."""
        return tuple(re.findall(r"`([^`]+)`", self.marked("skipped")))

    @property
    def must_run(self):
        is_excused = self.marked("test") or (self.marked("need") and not self.skipped)
        return self.language in ("sh", "python") and not is_excused


def read_blocks(page, text):
    """Return a page's blocks. An output is a part of the block that prints it."""
    found = []
    end = 0
    for fenced in FENCED.finditer(text):
        code = textwrap.dedent(fenced["code"])
        follows_code = found and found[-1].must_run and not text[end : fenced.start()].strip()
        is_output = fenced["language"] == "text" and not fenced["marker"] and follows_code
        if is_output and found[-1].output is None:
            found[-1] = replace(found[-1], output=code)
        else:
            line = text.count("\n", 0, fenced.start("code"))
            found.append(Block(page, line, fenced["language"], code, fenced["marker"] or ""))
        end = fenced.end()
    return found


BLOCKS = [block for page, text in PAGES.items() for block in read_blocks(page, text)]


def blocks(*languages):
    return [block for block in BLOCKS if block.language in languages]


def select(name):
    """Return the blocks to run of "PAGE", or of "PAGE: WORDS" those that contain the words."""
    page, _, words = name.partition(": ")
    found = [each for each in BLOCKS if each.page == page and each.must_run and words in each.code]
    assert found, f"the manual has no block to run for {name!r}"
    return found


def shell_lines(code):
    """Return the lines of a shell block, with continuations joined and without comments."""
    return [re.sub(r"\s+# [^\"]*$", "", line) for line in code.replace("\\\n", "").splitlines()]


def is_excerpt(shown, printed):
    """Return whether two texts are equal but for spacing. `…` stands for any words, or lines."""

    def lines(text):
        return [" ".join(line.split()) + "\n" for line in text.splitlines() if line.strip()]

    pattern = "".join(r"(?:.*\n)*" if line == "…\n" else re.escape(line) for line in lines(shown))
    return re.fullmatch(pattern.replace("…", ".*"), "".join(lines(printed))) is not None


def commands(code):
    """Return the words of each command, also of those in `$(…)`, and of `aiprod` where a container runs it."""
    found = []
    for line in code.replace("\\\n", " ").splitlines():
        words = shlex.shlex(line, posix=True, punctuation_chars="()&;|")
        words.whitespace_split = True
        unfinished = [[]]
        for word in words:
            if word == "(":
                unfinished.append([])
            elif word == ")":
                found.append(unfinished.pop())
            elif word in ("&&", "&", ";", "|"):
                found.append(unfinished.pop())
                unfinished.append([])
            elif unfinished[-1] or not ASSIGNMENT.match(word):
                unfinished[-1].append(word)
        found += unfinished
    inside = [words[len(words) - 1 - words[::-1].index("aiprod") :] for words in found if "exec" in words]
    return [words for words in (*found, *inside) if words]
