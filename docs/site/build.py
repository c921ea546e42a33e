"""Builds the documentation site in build/docs/site with Zensical. Run by `make docs`.

A broken link, a broken anchor or an undocumented public name fails the build. The site loads nothing from other hosts.
It includes llms.txt, an index for language models, which links to a Markdown copy of each page.
"""

from __future__ import annotations

import ast
import json
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from docs.site import pages

HERE: Final = Path(__file__).resolve().parent
ROOT: Final = HERE.parents[1]
BUILD: Final = ROOT / "build" / "docs"
SETTINGS: Final = (HERE / "zensical.toml").read_text(encoding="utf-8")
MERMAID: Final = HERE / "node_modules" / "@mermaid-js" / "tiny" / "dist" / "mermaid.tiny.js"
PUBLIC_MODULES: Final = {
    "moot": "The classes and decorators that define a document type.",
    "moot.client": "The Python client for asyncio.",
    "moot.sync": "The blocking Python client.",
    "moot.workers": "Workers, which answer the asks of documents.",
    "moot.simulate": "The test kit, which runs documents without a cluster.",
    "moot.chaos": "Declarations for testing a document type under faults.",
}


def api_pages() -> dict[str, str]:
    """Return one page for each public module. mkdocstrings fills it from the docstrings of the names in `__all__`."""
    api = {f"api/{name}.md": f"# {name}\n\n{summary}\n\n::: {name}\n" for name, summary in PUBLIC_MODULES.items()}
    api["api/moot.sync.md"] = pages.UNSEARCHED + api["api/moot.sync.md"]  # it would duplicate every result from moot.client
    return api


def installed_package() -> dict[str, str]:
    """Return the sources of the package under its installed name, `moot`, without the module docstrings for maintainers."""
    sources = {}
    for path in (ROOT / "cluster").rglob("*.py"):
        text = re.sub(r'\A""".*?"""', "", path.read_text(encoding="utf-8"), flags=re.DOTALL)
        # `on`, `read`, `field` and `measure` are the only instances of private classes, which hold their documentation.
        for line, name, private in re.findall(r"^(([a-z]+): Final = (_\w+)\(\))$", text, flags=re.MULTILINE):
            text = text.replace(line, "").replace(f"class {private}:", f"class {name}:")
        sources[f"moot/{path.relative_to(ROOT / 'cluster')}"] = re.sub(r"\b(from|import) cluster\b", r"\1 moot", text)
    return sources


def undocumented(package: Mapping[str, str]) -> list[str]:
    """Return the public names that the built API reference lacks. mkdocstrings silently omits a name without a docstring."""
    missing = []
    for module in PUBLIC_MODULES:
        path = module.replace(".", "/")
        (exported,) = re.findall(r"^__all__ = (\[[^]]+\])", package.get(f"{path}.py") or package[f"{path}/__init__.py"], re.M)
        page = (BUILD / "site" / "api" / f"{module}.html").read_text(encoding="utf-8")
        missing += [f"{module}.{name}" for name in ast.literal_eval(exported) if f'id="{module}.{name}"' not in page]
    return missing


def navigation(sections: dict[str, list[str]]) -> str:
    """Return the `nav` setting as TOML, with one tab for each section."""
    tabs = [f'{{ Home = "{pages.INDEX}" }}']
    tabs += [f"{{ {json.dumps(heading)} = {json.dumps(listed)} }}" for heading, listed in sections.items()]
    return f"nav = [{', '.join(tabs)}]"


def llms_txt(site: Mapping[str, str | bytes], sections: dict[str, list[str]]) -> str:
    """Return the index in the format of llmstxt.org."""
    project = tomllib.loads(SETTINGS)["project"]
    lines = [f"# {project['site_name']}", "", f"> {project['site_description']}"]
    for heading, listed in sections.items():
        lines += ["", f"## {heading}", ""]
        lines += [
            f"- [{pages.title(str(site[page]))}]({page}): {pages.summary(str(site[page]))}".rstrip(": ") for page in listed
        ]
    return "\n".join(lines) + "\n"


def write(folder: Path, files: Mapping[str, str | bytes]) -> None:
    """Write files below a folder."""
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content.encode() if isinstance(content, str) else content)


def main() -> int:
    """Build the site from scratch, and return the exit code."""
    try:
        site = pages.collect(ROOT)
    except pages.BrokenLink as error:
        print(error, file=sys.stderr)
        return 1
    sections, api, package = pages.sections(site), api_pages(), installed_package()
    nav = navigation(sections | {"Python API": list(api)})
    shutil.rmtree(BUILD, ignore_errors=True)
    write(BUILD, {"zensical.toml": SETTINGS.replace("[project]\n", f"[project]\n{nav}\n")})
    assets = {pages.MERMAID: MERMAID.read_bytes(), "assets/site.css": (HERE / "site.css").read_bytes()}
    write(BUILD / "pages", {**site, **api, **assets})
    write(BUILD / "python", package)
    if status := subprocess.run([sys.executable, "-m", "zensical", "build", "--strict"], cwd=BUILD, check=False).returncode:
        return status
    if missing := undocumented(package):
        print(f"The API reference lacks {', '.join(missing)}. Add the missing docstrings.", file=sys.stderr)
        return 1
    write(BUILD / "site", {**site, "llms.txt": llms_txt(site, sections)})
    print(f"To read the site, run: python3 -m http.server --bind 127.0.0.1 --directory {(BUILD / 'site').relative_to(ROOT)}")
    return 0


if __name__ == "__main__":
    raise SystemExit(main())
