"""Helpers that check exported models with Storm, if stormpy is installed."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import pytest

stormpy: Any = pytest.importorskip("stormpy", reason="stormpy is not installed")


def values(model: Any, formulas: Iterable[str]) -> list[float]:
    """The values of formulas in the initial state."""
    collected = []
    for f in formulas:
        result = stormpy.model_checking(model, stormpy.parse_properties(f)[0])
        collected.append(float(result[model.initial_states[0]]))
    return collected


def long_run_rewards(model: Any, names: Iterable[str]) -> list[float]:
    return values(model, [f'R{{"{n}"}}=? [LRA]' for n in names])


def of_drn(path: Path) -> Any:
    return stormpy.build_model_from_drn(str(path))


def of_explicit(tra: Path, rewards: Path) -> Any:
    """PRISM's files; Storm wants the kind of the model in place of the sizes."""
    lines = tra.read_text().splitlines()
    storm = tra.with_suffix(".storm")
    storm.write_text("\n".join(["ctmc", *lines[1:]]) + "\n")
    bare = rewards.with_suffix(".bare")
    bare.write_text("\n".join(rewards.read_text().splitlines()[1:]) + "\n")
    labels = [line.partition(":") for line in tra.with_suffix(".lab").read_text().splitlines()[1:]]
    words = [
        f"{state} {' '.join(('init', 'deadlock')[int(k)] for k in numbers.split())}"
        for state, _, numbers in labels
    ]
    named = tra.with_suffix(".names")
    named.write_text("\n".join(["#DECLARATION", "init deadlock", "#END", *words]) + "\n")
    return stormpy.build_model_from_explicit(str(storm), str(named), state_rewards=str(bare))


def of_prism(path: Path) -> Any:
    return stormpy.build_model(stormpy.parse_prism_program(str(path), prism_compatibility=True))


def of_jani(path: Path, names: Iterable[str]) -> list[float]:
    """The values of the properties that a JANI file asks itself."""
    program, properties = stormpy.parse_jani_model(str(path))
    requested = {p.get_name(): p for p in properties}
    model = stormpy.build_model(program, [requested[n].get_raw_formula() for n in names])
    return [
        float(
            stormpy.model_checking(model, requested[n].get_raw_formula())[model.initial_states[0]]
        )
        for n in names
    ]
