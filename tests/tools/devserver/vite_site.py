"""A Vite application with a lazy route, a font, a worker and WebAssembly modules. Its files have Vite's default names."""

from __future__ import annotations

import json
from pathlib import Path
from struct import pack

TEMPLATE = Path(__file__).parents[3] / "cluster/tools/projects/templates/web/package.json"
DOCUMENT = """
from moot import Document, anyone

class App(Document, page="static/index.html"):
    gate = anyone
"""
MAIN = """
import "./main.css";

const worker = new Worker(new URL("./worker.js", import.meta.url), { type: "module" });
window.fromWorker = new Promise((resolve, reject) => {
  worker.onmessage = ({ data }) => resolve(data);
  worker.onerror = reject;
});
window.widthOfA = document.fonts.load("10px Wide", "A").then(() => document.querySelector("span").offsetWidth);
window.showResults = async () => {
  history.pushState(null, "", "/results/today.md");
  return (await import("./results.js")).results();
};
"""
RESULTS = """
import "./results.css";
import url from "./answer.wasm?url&no-inline";

export async function results() {
  const { instance } = await WebAssembly.instantiateStreaming(fetch(url));
  return [instance.exports.answer(), getComputedStyle(document.body).order];
}
"""
WORKER = """
import init from "./answer.wasm?init";

init().then(({ exports }) => postMessage(exports.answer()), (error) => postMessage(String(error)));
"""


def write_site(project: Path, number: int) -> None:
    """Write the project. The worker and the lazy route report `number`, so every build has other hashes."""
    vite = json.loads(TEMPLATE.read_text())["devDependencies"]["vite"]
    build = "vite build --outDir app/static --emptyOutDir --manifest"
    files = {
        "package.json": json.dumps({"type": "module", "scripts": {"build": build}, "devDependencies": {"vite": vite}}),
        "pyproject.toml": '[tool.moot]\ndocument = "app"\n',
        "app/__init__.py": DOCUMENT,
        "public/.env": "SECRET=1",
        "index.html": '<!doctype html><script type="module" src="/main.js"></script><span>A</span>',
        "main.js": MAIN,
        "main.css": "@font-face { font-family: Wide; src: url(./wide.ttf) } span { font: 10px Wide }",
        "results.js": RESULTS,
        "results.css": f"body {{ order: {number} }}",
        "worker.js": WORKER,
        "answer.wasm": _module(number),
        "wide.ttf": _font(),
    }
    for name, content in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_bytes(content if isinstance(content, bytes) else content.encode())


def _module(number: int) -> bytes:
    """A WebAssembly module whose export `answer` returns a number below 64."""
    sections = {1: b"\1\x60\0\1\x7f", 3: b"\1\0", 7: b"\1\6answer\0\0", 10: b"\1\4\0\x41%c\x0b" % number}
    return b"\0asm\1\0\0\0" + b"".join(bytes([kind, len(body)]) + body for kind, body in sections.items())


def _font() -> bytes:
    """A TrueType font whose only letter, A, is a triangle that advances by three times the font size."""
    triangle = pack(">5h2H3B6hx", 1, 0, 0, 500, 500, 2, 0, 1, 1, 1, 0, 250, 250, 0, 500, -500)
    tables = {
        b"OS/2": pack(">5H52x3H3h2H", 0, 3000, 400, 5, 0, 64, 65, 65, 800, -200, 0, 800, 200),
        b"cmap": pack(">4HI12H2h2H", 0, 1, 3, 1, 12, 4, 32, 0, 4, 4, 1, 0, 65, 0xFFFF, 0, 65, 0xFFFF, -64, 1, 0, 0),
        b"glyf": triangle,
        b"head": pack(">4I2H16x9h", 1 << 16, 1 << 16, 0, 0x5F0F3CF5, 3, 1000, 0, 0, 500, 500, 0, 8, 2, 0, 0),
        b"hhea": pack(">I10h10xH", 1 << 16, 800, -200, 0, 3000, 0, 0, 500, 1, 0, 0, 2),
        b"hmtx": pack(">4H", 3000, 0, 3000, 0),
        b"loca": pack(">3H", 0, 0, len(triangle) // 2),
        b"maxp": pack(">I6H16x", 1 << 16, 2, 3, 1, 0, 0, 1),
        b"name": pack(">9H", 0, 1, 18, 3, 1, 0x409, 1, 8, 0) + "Wide".encode("utf-16-be"),
        b"post": pack(">I28x", 3 << 16),
    }
    directory, data = pack(">I4H", 1 << 16, len(tables), 128, 3, 16 * len(tables) - 128), b""
    for tag, table in tables.items():
        directory += pack(">4s3I", tag, 0, 12 + 16 * len(tables) + len(data), len(table))
        data += table + bytes(-len(table) % 4)
    return directory + data
