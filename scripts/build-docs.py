#!/usr/bin/env python3
"""Builds the documentation site and its llms.txt into dist/docs. The index, docs/README.md, determines the navigation."""

import os
import re
import shutil
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
INDEX = DOCS / "README.md"
# Pages that must stay outside docs/, and their places on the site.
EXTERNAL_PAGES = {
    ROOT / "CHANGELOG.md": "reference/changelog.md",
    ROOT / "CONTRIBUTING.md": "internals/contributing.md",
    ROOT / "cli/templates/assistant/README.md": "examples/assistant/index.md",
    ROOT / "link-ts/README.md": "sdk/kalam-link.md",
}
INDEX_ROW = re.compile(r"^\| \[(.+?)\]\((.+?\.md)\) \|(?: (.+) \|)?$", re.MULTILINE)
# Code comes first, so that text in code that looks like a link stays unchanged.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\]\(([\w./-]+)(?=[#)])", re.DOTALL)


@dataclass
class Page:
    title: str
    source: Path
    description: str = ""
    depth: int = 0


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8")


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, encoding="utf-8")


def repository_url() -> str:
    return re.findall(r'^repository = "(.+)"', read(ROOT / "Cargo.toml"), re.MULTILINE)[0]


def site_path(source: Path) -> str:
    return EXTERNAL_PAGES.get(source) or source.relative_to(DOCS).as_posix().replace("README.md", "index.md")


def section_pages(section: str) -> list[Page]:
    """Returns the pages that a section of the index lists. A README also stands for the other pages of its directory."""
    pages: list[Page] = []
    for title, link, description in INDEX_ROW.findall(section):
        source = (DOCS / link).resolve()
        pages.append(Page(title, source, description))
        if source.name == "README.md":
            for child in sorted(set(source.parent.glob("*.md")) - {source}):
                pages.append(Page(read(child).splitlines()[0].removeprefix("# "), child, depth=1))
    return pages


def with_site_links(source: Path, published: set[Path]) -> str:
    """Returns the text of a page. A link to a file that is not on the site leads to the repository."""

    def replace(match: re.Match[str]) -> str:
        if match[1] is None:
            return match[0]
        target = (source.parent / match[1]).resolve()
        if target in published:
            return "](" + os.path.relpath(site_path(target), Path(site_path(source)).parent)
        return f"]({repository_url()}/blob/main/{target.relative_to(ROOT)}"

    return CODE_OR_LINK.sub(replace, read(source))


def outline(sections: dict[str, list[Page]], heading: str, *, descriptions: bool) -> str:
    text = ""
    for name, pages in sections.items():
        text += f"\n{heading} {name}\n\n"
        for page in pages:
            note = f": {page.description}" if descriptions and page.description else ""
            text += f"{'  ' * page.depth}- [{page.title}]({site_path(page.source)}){note}\n"
    return text


def build(staging: Path, output: Path) -> None:
    introduction, *parts = read(INDEX).split("\n## ")
    sections = {part.splitlines()[0]: section_pages(part) for part in parts}
    sources = {INDEX} | {page.source for pages in sections.values() for page in pages}
    published = sources | set((DOCS / "images").iterdir())

    markdown = staging / "src"
    for source in sources:
        write(markdown / site_path(source), with_site_links(source, published))
    shutil.copytree(DOCS / "images", markdown / "images")
    write(markdown / "SUMMARY.md", "[Overview](index.md)\n" + outline(sections, "#", descriptions=False))
    summary = " ".join(introduction.split("\n\n")[1].split())
    write(markdown / "llms.txt", f"# KalamDB\n\n> {summary}\n" + outline(sections, "##", descriptions=True))

    shutil.copy(DOCS / "book.toml", staging)
    subprocess.run(["mdbook", "build", staging, "--dest-dir", output], check=True)
    # llms.txt links to the Markdown version of each page.
    shutil.copytree(markdown, output, dirs_exist_ok=True)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory:
        build(Path(directory), ROOT / "dist/docs")
