"""Check that relative links and anchors in the Markdown files resolve, and that the index lists every page."""

import os
import re
from collections import Counter
from pathlib import Path
from urllib.parse import unquote, urlsplit

import pytest

ROOT = Path(__file__).resolve().parents[3]
GENERATED = {"__pycache__", "dist", "appliance-logs"}
FENCED = re.compile(r"^ *(`{3,}|~{3,}).*?^ *\1 *$", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"(`+)(?:(?!\n\n).)+?\1", re.DOTALL)
INLINE_LINK = re.compile(r"\]\(<?([^\s<>)]+)")
LINK_DEFINITION = re.compile(r"^ {0,3}\[[^\]]+\]: +<?([^\s<>]+)", re.MULTILINE)
EXPLICIT_ANCHOR = re.compile(r'<a id="([^"]+)">')
HEADING = re.compile(r"^#{1,6} +(.+?)[ #]*$", re.MULTILINE)


def markdown_files(root):
    """Walk the tree without git, which a source archive lacks. A symbolic link is checked at its target only."""
    found = []
    for directory, subdirectories, names in os.walk(root):
        subdirectories[:] = [name for name in subdirectories if not name.startswith(".") and name not in GENERATED]
        found += [Path(directory, name) for name in names if name.endswith(".md")]
    return sorted(path for path in found if not path.is_symlink())


def prose(path):
    return FENCED.sub("", path.read_text(encoding="utf-8"))


def anchors(path):
    """Return the explicit anchors, and those that GitHub generates for headings. A repeated one gets a numeric suffix.

    An explicit anchor keeps the links of earlier releases working after their section has moved.
    """
    seen, found = Counter(), set(EXPLICIT_ANCHOR.findall(prose(path)))
    for heading in HEADING.findall(prose(path)):
        text = re.sub(r"\]\([^)]*\)", "", heading)
        slug = re.sub(r"[^\w -]", "", text.lower()).replace(" ", "-")
        found.add(f"{slug}-{seen[slug]}" if seen[slug] else slug)
        seen[slug] += 1
    return found


def relative_links(path):
    """Yield each relative link as written, with its target file and its anchor."""
    text = CODE_SPAN.sub("", prose(path))
    for link in INLINE_LINK.findall(text) + LINK_DEFINITION.findall(text):
        url = urlsplit(link)
        if not url.scheme and not url.netloc:
            yield link, (path.parent / unquote(url.path)).resolve() if url.path else path, unquote(url.fragment)


def broken_links(path):
    return [
        link
        for link, target, anchor in relative_links(path)
        if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target))
    ]


@pytest.mark.parametrize("path", markdown_files(ROOT), ids=lambda path: str(path.relative_to(ROOT)))
def test_relative_links_resolve(path):
    assert broken_links(path) == []


def test_index_links_to_every_page_of_the_manual():
    docs = ROOT / "docs"
    pages = set(markdown_files(docs)) - {docs / "README.md", *docs.glob("decisions/0*.md")}
    assert pages
    assert pages - {target for _, target, _ in relative_links(docs / "README.md")} == set()


def test_checker_reports_missing_files_and_anchors(tmp_path):
    (tmp_path / "other.md").write_text("# The `node.yml` file\n## Twice\n## Twice\n```sh\n# comment\n```\n")
    page = tmp_path / "page.md"
    page.write_text(
        "# Top\n"
        '<a id="moved"></a>[good](#moved)\n'
        "[good](#top) [good](other.md#the-nodeyml-file) [`good`](other.md#twice-1) [web](https://example.com/x#y)\n"
        "`[code](span.md)` [wrapped\ntext](missing.md) ![picture](missing.png)\n"
        "[bad](#bottom) [bad](other.md#comment) [bad](other.md#twice-2)\n"
        "```\n[code](block.md)\n```\n"
        "[name]: undefined.md\n"
    )
    expected = ["missing.md", "missing.png", "#bottom", "other.md#comment", "other.md#twice-2", "undefined.md"]
    assert broken_links(page) == expected


def test_every_cited_module_exists():
    """A page may omit the leading folders of a path. Decisions and the changelog describe the code of their time."""
    modules = [
        path.relative_to(ROOT).parts
        for folder in (".ci", "ansible", "appliance", "docs", "raft", "tests")
        for path in (ROOT / folder).rglob("*.py")
    ]
    known = {"/".join(parts[start:]) for parts in modules for start in range(len(parts))}
    pages = [page for page in markdown_files(ROOT) if not re.match(r"\d{4}-|CHANGELOG", page.name)]
    cited = [(page, name) for page in pages for name in re.findall(r"`([\w./]+\.py)`", prose(page))]
    assert len(cited) > 100
    assert [f"{page.relative_to(ROOT)}: {name}" for page, name in cited if name not in known] == []
