"""``spn calibrate``: a readable file of parameters for the mechanism models, from profiling
traces.
"""

from __future__ import annotations

import argparse
from pathlib import Path

from spn.cli.codes import Code
from spn.cli.inputs import existing_file, settings
from spn.cli.output import print_json
from spn.cli.terminal import note, say
from spn.core.errors import AnalysisError, DataError, make_error
from spn.core.files import writable


def run(arguments: argparse.Namespace) -> int:
    """Write the parameters, and their replicates beside them, or print them."""
    from spn.sgd import replicates
    from spn.sgd.calibrate import calibrate
    from spn.sgd.parameters import quantity_of, untold, written

    if arguments.bootstrap is not None and arguments.output is None:
        raise make_error(
            AnalysisError,
            "E0705",
            "--bootstrap writes replicates beside the parameter file",
            help="name it with -o params.spn",
        )
    if arguments.output:
        writable(arguments.output)
    found = calibrate(
        [existing_file(name) for name in arguments.files],
        phases=settings(arguments.phase),
        mark=arguments.mark,
        warmup=arguments.warmup,
        bandwidth=None
        if arguments.bandwidth is None
        else quantity_of("bandwidth", arguments.bandwidth),
        delay=None if arguments.delay is None else quantity_of("delay", arguments.delay),
        strict=arguments.strict,
        seed=arguments.seed,
        **{
            name: value
            for name in ("column", "unit")
            if (value := getattr(arguments, name)) is not None
        },
    )
    drawn = (
        replicates.bootstrap(found, arguments.bootstrap, seed=arguments.seed)
        if arguments.bootstrap is not None
        else None
    )
    text = written(found)
    if arguments.output is not None:
        _write(Path(arguments.output), text)
        note(f"wrote {arguments.output}; use it with --params {arguments.output}")
        if kept := untold(found):
            note(
                f"the traces do not tell {', '.join(kept)}: models keep their own values, unless "
                "-p sets them"
            )
        beside = replicates.beside(arguments.output)
        if drawn is None and beside.exists():
            note(
                f"{beside} holds replicates of an earlier calibration; --bootstrap writes new ones"
            )
        if drawn is not None:
            _write(beside, replicates.written(drawn, Path(arguments.output).name))
            note(
                f"wrote {beside}, {len(drawn)} replicates; use them with --params "
                f"{arguments.output} --uncertainty"
            )
    if arguments.json:
        print_json(found.to_dict())
    elif arguments.output is None:
        say(text.rstrip())
    return Code.OK


def _write(path: Path, text: str) -> None:
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as e:
        raise make_error(DataError, "E0902", f"{path} cannot be written: {e.strerror}") from None
