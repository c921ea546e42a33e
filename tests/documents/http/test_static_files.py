"""Tests for what the name of a static file determines: its media type, and whether it is immutable."""

from __future__ import annotations

import json

import pytest

from cluster.documents.http.hashed_names import hashed_paths, may_have_hash
from cluster.documents.http.static_files import media_type_of


@pytest.mark.parametrize(
    ("name", "media_type"),
    [
        ("film.vtt", "text/vtt; charset=utf-8"),
        ("song.M4A", "audio/mp4"),
        ("lib.cjs", "text/javascript; charset=utf-8"),
        ("lib.mjs", "text/javascript; charset=utf-8"),
        ("ship.glb", "model/gltf-binary"),
        ("engine.wasm", "application/wasm"),
        ("app.webmanifest", "application/manifest+json"),
        (".well-known/apple-app-site-association", "application/json"),
        ("a.js/html", "application/octet-stream"),
    ],
)
def test_the_file_name_determines_the_media_type(name, media_type):
    assert media_type_of(f"/static/{name}") == media_type


@pytest.mark.parametrize(
    ("outputs", "hashed"),
    [
        ([{"file": "a/index-B7xq2LmA.js", "name": "index", "css": ["a/index-D-k_3pWz.css"]}], 2),
        ([{"file": "logo.3f2a1b9c.svg", "src": "art/logo.svg"}], 1),
        ([{"file": "game-3DEngine-B7xq2LmA.js", "name": "game-3DEngine"}], 1),
        ([{"file": "game-3DEngine.js", "name": "game-3DEngine", "css": ["game-3DEngine.css"]}], 0),
        ([{"file": "game-3DEngine.js", "name": "index"}], 0),
        ([{"file": "game-3DEngine.png", "src": "art/game-3DEngine.png"}], 0),
        ([{"file": "game.js", "name": "game", "css": ["game-3DEngine.css"]}, {"file": "x.js", "name": "game-3DEngine"}], 0),
        ([{"file": f"app-{suffix}.js", "name": "app"} for suffix in ("20240101", "Settings", "v2-final")], 0),
        ([{"file": "post-B7xq2LmA.html", "name": "post"}], 0),
    ],
)
def test_a_name_has_a_hash_only_if_the_bundler_added_it(outputs, hashed):
    paths = [path for output in outputs for path in (output["file"], *output.get("css", ()))]
    assert hashed_paths(json.dumps(dict(enumerate(outputs))).encode()) == set(paths[:hashed])


@pytest.mark.parametrize("name", ["settings.js", "logo-facebook.png", "robots.txt", "post-B7xq2LmA.html", "a-B7xq2LmA.b/c"])
def test_ordinary_names_do_not_outlive_their_deployment(name):
    assert not may_have_hash(f"/static/{name}")


def test_a_chunk_outlives_its_deployment_even_if_its_hash_is_a_word():
    assert may_have_hash("/static/assets/Results-absolute.js")
