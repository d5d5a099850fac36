"""`make docs`: build the documentation site with Sphinx. Any warning fails the build.

The Markdown files are written for GitHub. This script copies them to a temporary directory, turns
each README into an index page, and adds the navigation and the generated references.
"""

import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from importlib import metadata
from pathlib import Path
from posixpath import normpath

from tests.docs.references import REFERENCES

ROOT = Path(__file__).parents[2]
SETTINGS = {
    "project": "BitCraps",
    "release": metadata.version("bitcraps"),
    "extensions": ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"],
    "html_theme": "furo",
    "html_title": "BitCraps",
    "html_show_copyright": False,
    "html_copy_source": False,
    "myst_enable_extensions": ["deflist", "html_image"],
    "myst_heading_anchors": 6,
    "highlight_language": "text",
    "smartquotes": False,  # They would turn the two hyphens of an option into a dash.
    "default_role": "literal",  # Docstrings mark code with single backticks.
    "autoclass_content": "both",  # The docstring of `__init__` describes the arguments.
    "autodoc_member_order": "bysource",
    "napoleon_use_ivar": True,
    "toc_object_entries_show_parents": "hide",
}


def navigation() -> Iterator[str]:
    """Yield one table of contents for each section of the documentation's index."""
    yield "```{toctree}\n:hidden:\n\nOverview <docs/index.md>\n```"
    index = (ROOT / "docs/README.md").read_text("utf-8").replace("README.md", "index.md")
    for title, section in re.findall(r"^## (.*)\n((?:(?!## ).*\n)*)", index, re.MULTILINE):
        links = re.findall(r"^- \[(.*?)\]\((.*?\.md)\)", section, re.MULTILINE)
        entries = [f"{name.replace('`', '')} <{normpath(f'docs/{path}')}>" for name, path in links]
        entries += REFERENCES if title == "Reference" else ()
        yield "\n".join(("```{toctree}", ":hidden:", f":caption: {title}", "", *entries, "```"))


def write_sources(directory: Path) -> None:
    """Write everything that Sphinx reads into `directory`."""
    shutil.copytree(ROOT / "docs", directory / "docs")
    for path in (*ROOT.glob("*.md"), ROOT / "LICENSE"):
        shutil.copy(path, directory)
    for path in list(directory.rglob("*.md")):
        text = re.sub(r"(\]\([./\w]*)README\.md", r"\1index.md", path.read_text("utf-8"))
        if path == directory / "README.md":
            text = "\n\n".join((text, *navigation()))
        path.unlink()
        path.with_name(path.name.replace("README", "index")).write_text(text, "utf-8")
    for name, generate in REFERENCES.items():
        (directory / name).write_text("\n\n".join(generate()) + "\n", "utf-8")
    settings = "".join(f"{name} = {value!r}\n" for name, value in SETTINGS.items())
    (directory / "conf.py").write_text(settings, "utf-8")


def build(target: Path) -> int:
    """Write the site to `target`, and return the exit code of Sphinx."""
    with tempfile.TemporaryDirectory(prefix="bitcraps-") as temp_dir:
        sources = Path(temp_dir, "sources")
        write_sources(sources)
        options = ("--quiet", "--fail-on-warning", "--doctree-dir", Path(temp_dir, "doctrees"))
        command = (sys.executable, "-P", "-m", "sphinx", *options, sources, target)
        code = subprocess.run([*map(str, command)], check=False).returncode
    if code == 0:
        print(f"The site starts at {target / 'index.html'}")
    return code


if __name__ == "__main__":
    sys.exit(build(Path(sys.argv[1])))
