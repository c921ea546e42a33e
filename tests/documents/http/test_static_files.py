"""Tests for what the name of a static file determines: its media type, and whether it is immutable."""

from __future__ import annotations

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
    ("hashed", "others"),
    [
        pytest.param("index-B7xq2LmA.js index-B7xq2LmA.js.map Lazy-D-k_3pWz.js logo-CatsDogs.svg", "", id="Vite"),
        pytest.param("index-B7xq2LmA.js", "Inter-SemiBold.woff2 logo.svg", id="Vite with public files"),
        pytest.param("main.3f2a1b9c.js 7.0123abcd4567ef890123.chunk.css", "index.html", id="webpack"),
        pytest.param("chunk-5XK2PQ7A.js", "post-B7xq2LmA.html", id="esbuild"),
        pytest.param("", "logo-iPhone15.png hero-image-01.png", id="pictures"),
        pytest.param("", "app-Settings.js app-20240101.js app-v2-final.js my-LICENSE2.js D3Charts.js", id="by hand"),
    ],
)
def test_only_the_files_of_a_bundler_are_immutable(hashed, others):
    paths = [f"/static/{name}" for name in f"{hashed} {others}".split()]
    assert hashed_paths(paths) == set(paths[: len(hashed.split())])
    assert all(map(may_have_hash, hashed_paths(paths)))


@pytest.mark.parametrize("name", ["settings.js", "logo-facebook.png", "robots.txt", "post-B7xq2LmA.html", "a-B7xq2LmA.b/c"])
def test_ordinary_names_do_not_outlive_their_deployment(name):
    assert not may_have_hash(f"/static/{name}")


def test_a_chunk_outlives_its_deployment_even_if_its_hash_is_a_word():
    assert may_have_hash("/static/assets/Results-absolute.js")
