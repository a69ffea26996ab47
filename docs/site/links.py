"""Checks the links within a built site, whose paths and anchors may differ from those on GitHub."""

from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    """The anchors and links of an HTML file."""

    def __init__(self, file: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.links: set[str] = set()
        self.feed(file.read_text())

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and name == "id":
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                self.links.add(value)


def broken_links(site: Path) -> list[str]:
    """Returns a message for each link to a missing file or anchor. Links to other sites are not checked."""
    pages = {file.resolve(): Page(file) for file in sorted(site.rglob("*.html"))}
    broken = []
    for file, page in pages.items():
        for link in sorted(page.links):
            url = urlsplit(link)
            if url.scheme:
                continue
            target = (file.parent / unquote(url.path)).resolve() if url.path else file
            lacks_anchor = url.fragment and target in pages and unquote(url.fragment) not in pages[target].anchors
            if lacks_anchor or not target.exists():
                broken.append(f"{file} links to {link}, which the site lacks: correct the link in the page's Markdown")
    return broken
