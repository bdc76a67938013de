"""Hooks for MkDocs, which `make site` runs with mkdocs.yml.

MkDocs knows only one folder, but the manual links to files all over the repository, such as the chart's README. So the
site gets the repository's layout, with every file that a page links to, and each link works in both places.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parent.parent
INDEX = ROOT / "docs/README.md"
_LINK = re.compile(r"\]\((?!\w+:)([^)#\s]+)")
_ENTRY = re.compile(r"^(?:(?P<level>###?) (?P<heading>.+)|- \[(?P<title>[^]]+)\]\((?P<path>[^)]+)\))", re.MULTILINE)


def sidebar() -> list[dict[str, Any]]:
    """Returns MkDocs' `nav`: the headings of docs/README.md, with the first link of each list item."""
    top: list[dict[str, Any]] = [{"Overview": "README.md"}, {"All pages": "docs/README.md"}]
    sections = [top]
    for entry in _ENTRY.finditer(INDEX.read_text(encoding="utf-8")):
        if entry["heading"]:
            del sections[len(entry["level"]) - 1 :]
            sections.append([])
            sections[-2].append({entry["heading"]: sections[-1]})
        else:
            path = (INDEX.parent / entry["path"]).resolve().relative_to(ROOT)
            sections[-1].append({entry["title"].replace("`", ""): path.as_posix()})
    return top


def site_files() -> set[Path]:
    """Returns the README, the pages in docs/, and all files that these link to, directly or not."""
    found: set[Path] = set()
    waiting = [ROOT / "README.md", ROOT / "docs/site.css", *ROOT.glob("docs/**/*.md")]
    while waiting:
        path = waiting.pop().resolve()
        if path.is_file() and path not in found:  # MkDocs reports the links to missing files
            found.add(path)
            if path.suffix == ".md":
                waiting += (path.parent / link for link in _LINK.findall(path.read_text(encoding="utf-8")))
    return found


def on_config(config: MkDocsConfig) -> None:
    config.nav = sidebar()


def on_page_content(html: str, **_: Any) -> str:
    """Removes the backslash of `\\|` in table cells, which Python-Markdown keeps inside code."""
    return re.sub(r"<t[dh]>.*</t[dh]>", lambda cell: cell[0].replace("\\|", "|"), html)


def on_files(files: Files, config: MkDocsConfig) -> Files:
    theme = [file for file in files if file.src_dir != config.docs_dir]
    paths = sorted(path.relative_to(ROOT).as_posix() for path in site_files())
    return Files([*theme, *(File(path, str(ROOT), config.site_dir, config.use_directory_urls) for path in paths)])
