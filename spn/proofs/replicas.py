"""Properties of one model with many replicas, proved without writing the replicas out."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from spn.core.expr.symbols import UnsupportedError
from spn.core.model import Model, Property
from spn.structural.symmetry.tokens import is_large

FEW_REPLICAS = 6  # Their markings are usually explored before Z3 has been imported.


def prove_folded(model: Model, properties: Iterable[Property]) -> Iterator[Property]:
    """Yield the properties that invariants of the folded net imply; none if the net is small."""
    folding = model.net.folded and model.net.folded.folding
    if not folding:
        return
    replicas = sum(group.count for group in folding.classes)
    if replicas == 1 or (replicas <= FEW_REPLICAS and not is_large(model.net)):
        return
    from spn.proofs.prover import create_provers

    with suppress(UnsupportedError):
        (prover,) = create_provers(model)
        for p in properties:
            with suppress(UnsupportedError):
                if prover.prove_property(p, is_quick=not is_large(model.net)) is not None:
                    yield p
