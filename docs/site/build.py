#!/usr/bin/env python3
"""Builds the pages of docs/SUMMARY.md into target/site/book. `.ci/run site` installs the tools, and runs this."""

import argparse
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from links import broken_links

ROOT = Path(__file__).resolve().parents[2]
SUMMARY = ROOT / "docs/SUMMARY.md"
# Released operators print this path. In the site, book.toml redirects it.
MOVED = ROOT / "docs/kubernetes.md"
SITE = ROOT / "target/site"
STAGE = SITE / "src"
# Code is matched too, so that nothing in it is taken for a link.
CODE_OR_LINK = re.compile(r"```.*?```|`[^`\n]*`|\]\((?P<path>[^)\s#:]+)(?P<anchor>#[^)\s]*)?\)", re.DOTALL)
# The search takes `spec.storage.size` for one word. A table's row for such a field gets its last name as a hidden word.
FIELD_ROW = re.compile(r"^\| `[\w.\[\]]+\.(?P<name>\w+)`", re.MULTILINE)


def listed_pages() -> set[Path]:
    paths = [link["path"] for link in CODE_OR_LINK.finditer(SUMMARY.read_text()) if link["path"]]
    pages = {(SUMMARY.parent / path).resolve() for path in paths}
    for page in (ROOT / "docs").rglob("*.md"):
        if page not in (SUMMARY, MOVED) and page not in pages:
            sys.exit(f"{page.relative_to(ROOT)} is not in the navigation: add it to docs/SUMMARY.md")
    return pages


def staged(file: Path) -> Path:
    """Returns the place of a file among mdBook's sources, which is also its path in the site."""
    base = ROOT / "docs" if file.is_relative_to(ROOT / "docs") else ROOT
    path = STAGE / file.relative_to(base)
    # mdBook would rename a README by itself, but not the links to it.
    return path.with_name("index.md") if path.name == "README.md" else path


def stage_page(page: Path, published: set[Path], source: str) -> None:
    """Copies a page. Its links to files that are not published lead to the repository at `source`."""
    copy = staged(page)

    def rewrite(link: re.Match[str]) -> str:
        if not link["path"]:
            return link[0]
        target = (page.parent / link["path"]).resolve()
        if not target.exists() or not target.is_relative_to(ROOT):
            sys.exit(f"{page.relative_to(ROOT)} links to {link['path']}, which is not in the repository: correct the link")
        if target in published:
            address = os.path.relpath(staged(target), copy.parent)
        else:
            address = f"{source}/{target.relative_to(ROOT)}"
        return f"]({address}{link['anchor'] or ''})"

    text = CODE_OR_LINK.sub(rewrite, page.read_text())
    text = FIELD_ROW.sub(r"\g<0> <span hidden>\g<name></span>", text)
    copy.parent.mkdir(parents=True, exist_ok=True)
    copy.write_text(text)


def stage_assets(mermaid: Path) -> None:
    shutil.copytree(ROOT / "docs/images", STAGE / "images")
    for name in ["book.toml", "diagrams.js", "site.css"]:
        shutil.copy(ROOT / "docs/site" / name, SITE)
    (STAGE / "mermaid").mkdir()
    for name in ["dist/mermaid.min.js", "LICENSE"]:
        shutil.copy(mermaid / name, STAGE / "mermaid")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mermaid", type=Path, required=True, help="directory of the npm package mermaid")
    parser.add_argument("--source", default=ROOT.as_uri(), help="URL of the repository's files [default: this checkout]")
    flags = parser.parse_args()

    pages = listed_pages()
    published = pages | set((ROOT / "docs/images").iterdir())
    shutil.rmtree(SITE, ignore_errors=True)
    stage_assets(flags.mermaid)
    for page in [SUMMARY, *sorted(pages)]:
        stage_page(page, published, flags.source)
    subprocess.run(["mdbook", "build", SITE], check=True)
    if broken := broken_links(SITE / "book"):
        sys.exit("\n".join(broken))
    print(f"The site has {len(pages)} pages: open {SITE}/book/index.html")


if __name__ == "__main__":
    main()
