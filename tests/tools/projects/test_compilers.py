"""Tests for finding the compiler of a WebAssembly module."""

from cluster.tools.projects import compilers


def test_a_compiler_of_the_project_is_preferred_to_one_on_the_path(tmp_path, monkeypatch):
    def compiler():
        return compilers.build_command(tmp_path / "game.ts", tmp_path / "game.wasm")[0]

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(compilers.shutil, "which", lambda program: f"/bin/{program}")
    assert compiler() == "/bin/asc"
    own = tmp_path.resolve() / "node_modules/.bin/asc"
    own.parent.mkdir(parents=True)
    own.touch()
    assert compiler() == str(own)
