"""Runs the recipe "Files" of docs/explain/fencing.md."""

from __future__ import annotations

import pathlib
from typing import Any

import pytest
from conftest import RealGateway

import redlockd
from redlockd.testing import FakeGateway

PAGE = pathlib.Path(__file__).parents[3] / "docs/explain/fencing.md"


@pytest.fixture
def recipe() -> dict[str, Any]:
    names: dict[str, Any] = {}
    exec(PAGE.read_text(encoding="utf-8").split("### Files\n")[1].split("```python")[1].split("```")[0], names)
    return names


def test_a_late_holder_does_not_replace_newer_output(
    recipe: dict[str, Any], gateway: FakeGateway | RealGateway, locks: redlockd.Client, tmp_path: pathlib.Path
) -> None:
    def write_late(folder: pathlib.Path) -> None:
        gateway.take("sales")
        with locks.lock("sales", wait=30) as successor:
            recipe["publish"](tmp_path, successor.token, lambda own: (own / "total").write_text("new"))
        (folder / "total").write_text("old")

    with pytest.raises(redlockd.Lost), locks.lock("sales") as lease:
        recipe["publish"](tmp_path, lease.token, write_late)
    assert len(list(tmp_path.glob("*/_SUCCESS"))) == 2
    assert (recipe["newest"](tmp_path) / "total").read_text() == "new"


def test_readers_skip_the_output_of_a_holder_that_has_failed(recipe: dict[str, Any], tmp_path: pathlib.Path) -> None:
    def fail(folder: pathlib.Path) -> None:
        (folder / "total").write_text("half")
        raise OSError("the disk is full")

    assert recipe["newest"](tmp_path) is None
    for token in (9, 10):
        recipe["publish"](tmp_path, token, lambda folder: (folder / "total").write_text("whole"))
    with pytest.raises(OSError, match="full"):
        recipe["publish"](tmp_path, 11, fail)
    assert recipe["newest"](tmp_path) == tmp_path / "10"
