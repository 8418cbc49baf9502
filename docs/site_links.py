"""A hook of MkDocs: add the pages outside docs/ to the site, and turn links that work in the repository into links of the site."""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parents[1]
OUTSIDE = {
    "README.md": "index.md",
    "ARCHITECTURE.md": "architecture.md",
    "CONTRIBUTING.md": "contributing.md",
    "deployments/README.md": "graph.md",
    "comfyui/README.md": "comfyui.md",
    **{f"benchmarks/{page.name}": f"benchmarks/{page.name}" for page in (ROOT / "benchmarks").glob("*.md")},
    "benchmarks/speed_growth.png": "benchmarks/speed_growth.png",
}
LINK = re.compile(r"\[([^\]\n]*)\]\(([^)#: ]+)(#[^)]*)?\)")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add those pages, and as plain text every other file of the repository that a page links to."""
    pages = [path for path in OUTSIDE if path.endswith(".md")]
    pages += [f"docs/{file.src_uri}" for file in files.documentation_pages()]
    linked = {_resolve(page, link[2]) for page in pages for link in LINK.finditer((ROOT / page).read_text(encoding="utf-8"))}
    for path in sorted({*OUTSIDE, *linked}):
        if not path.startswith("docs/") and (ROOT / path).is_file():
            files.append(File.generated(config, _in_site(path), abs_src_path=str(ROOT / path)))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Rewrite a page's links. One to a folder becomes its text, and MkDocs reports one that leads nowhere."""
    source = next((path for path, name in OUTSIDE.items() if name == page.file.src_uri), f"docs/{page.file.src_uri}")

    def rewrite(link: re.Match[str]) -> str:
        path = _resolve(source, link[2])
        if (ROOT / path).is_dir():
            return link[1]
        target = posixpath.relpath(_in_site(path), posixpath.dirname(page.file.src_uri) or ".")
        return f"[{link[1]}]({target}{link[3] or ''})"

    return LINK.sub(rewrite, markdown)


def _resolve(page: str, target: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(page), target))


def _in_site(path: str) -> str:
    return path.removeprefix("docs/") if path.startswith("docs/") else OUTSIDE.get(path, f"source/{path}.txt")
