"""The ``spn solve`` command."""

import sys
from dataclasses import dataclass, replace
from functools import partial
from itertools import islice
from typing import Annotated, Any

from spn.cli.answer import describe_result, omit_stated, state_answer
from spn.cli.codes import Code
from spn.cli.command import AnalysisCommand, Histogram, MaxStates, Method, ModelFile, flag, option
from spn.cli.inputs import parse_duration, usage_error
from spn.cli.terminal import echo, print_blocks, print_json, print_note, status
from spn.core import budget
from spn.core.note import Note, NoteKind
from spn.core.source import position
from spn.core.table import Column, Table
lazy from spn.cli.check import diagnostic_record
lazy from spn.core.model import Model
lazy from spn.core.result import Result
lazy from spn.experiments.cdf import cdf
lazy from spn.experiments.sweep import declared_sweeps, sweep
lazy from spn.experiments.transient import transient
lazy from spn.solvers.auto.preview import Preview
lazy from spn.solvers.auto.selection import add_properties, solve_measures
lazy from spn.solvers.auto.survey import methods, predict_method, verify

MAX_REASONS = 3  # listed for each method that does not apply


@dataclass(kw_only=True)
class Solve(AnalysisCommand):
    """Compute the measures of a model, exactly if possible, and check its properties.

    A model with sweep statements is solved at each of their points.

    Options for -O:
      exact methods  solver=gth|lu|idr|sor|power  lump=off  tolerance=R
      simulation     confidence=C  absolute=W
      resources      n_jobs=N
      measured data  uncertainty=N (bootstrap replicates)
      --cdf          until=T  points=N
      --transient    points=N
      --histogram    bins=N|A,B,...

    Examples:
      spn solve sgd/async_ps.spn -p workers=8 -p "bandwidth=25 Gbit/s"
      spn solve net.spn --method ctmc -O lump=off -o report.html
      spn solve net.spn --transient "2 days" --for available -o curve.svg
    """

    file: ModelFile
    method: Method = "auto"
    explain: Annotated[
        bool, flag("--explain", "List the applicable methods instead of solving.")
    ] = False
    verify: Annotated[
        bool, flag("--verify", "Check by a second method; exit 1 if they differ.")
    ] = False
    cdf: Annotated[
        str | None, option('Distribution of a time, such as "time from push to update".', "TIME")
    ] = None
    histogram: Histogram = None
    transient: Annotated[
        float | None,
        option("Measures over time, from 0 to T; --for selects them.", "T", parser=parse_duration),
    ] = None
    max_states: MaxStates = None

    def sweeps(self, model: Model) -> bool:
        return model.has_free_sweep and not (
            self.explain or self.cdf or self.histogram or self.transient
        )

    def analyse(self, options: dict[str, Any]) -> int:
        if "splitting" in options:
            raise usage_error("splitting is an option of `spn simulate`")
        model = self.load(self.file)
        if self.explain:
            self.reject(
                "with --explain",
                "method",
                "verify",
                "cdf",
                "histogram",
                "transient",
                "precise_for",
                "seed",
                "precision",
                "horizon",
                "warmup",
                "replications",
                "checkpoint",
                "scheduler",
                "max_states",
                "extra",
                "output",
            )
            return self._explain(model)
        is_swept = model.has_free_sweep
        swept = {name for s in model.sweeps for name in s.names} & self._file_parameters.keys()
        if fixed := [p.name for p in model.parameters if p.given and p.name in swept]:
            print_note(f"the given value of {', '.join(fixed)} replaces its sweep")
        if self.cdf or self.histogram or self.transient:
            return self._tabulate(model, options)
        if "uncertainty" in options or is_swept:
            self.reject("on a sweep or bootstrap; select one point with -p", "verify")
            return self._sweep(model, options)
        return self._solve_point(
            model if model.properties else self.ensure_measures(model), options
        )

    def _tabulate(self, model: Model, options: dict[str, Any]) -> int:
        """Compute a distribution or a curve over time, instead of the declared results."""
        chosen, *others = self.values("cdf", "histogram", "transient")
        self.reject(f"with --{chosen}", "verify", *others)
        if self.method not in ("auto", "simulate"):
            self.reject(f"with --method {self.method}", "precision")
        if model.has_free_sweep or model.properties:
            print_note(
                f"properties and sweeps are not evaluated with --{chosen}; set values with -p"
            )
        if self.histogram:
            return self.present_histogram(model, self.histogram, self.method, options)
        if self.cdf:
            self.reject("with --cdf", "precise_for")
            if self.method in ("auto", "simulate"):
                options["progress"] = status.on_simulation
            return self.present(cdf(model, self.cdf, method=self.method, **options), [model])
        assert self.transient is not None
        selected = options.pop("precise_for", None)
        table = transient(model, self.transient, of=selected, method=self.method, **options)
        return self.present(table, [model])

    def _solve_point(self, model: Model, options: dict[str, Any]) -> int:
        self.check_formats(plottable=False)
        if "horizon" in options:
            self.reject("with a horizon", "verify")
        preview = Preview(model, options, status.set)
        if self.method in ("auto", "simulate"):
            options["progress"] = preview.follow_simulation
        elif self.verify:
            options.pop("seed", None)  # It is meant for the second method.
        share = 0.5 if self.verify else 1
        with status.stage("computing measures"), budget.share(share):
            measured = preview.run(partial(solve_measures, model, self.method, options))
        if measured and not self.json:  # Properties can take much longer.
            print_blocks([*state_answer(measured, model), *measured.measure_blocks()])
            echo()
            sys.stdout.flush()
        with status.stage("checking properties"), budget.share(share):
            result = _add_properties(measured, model, options).with_model_notes(model)
        data = result.to_dict()
        blocks = [*omit_stated(result.closing_blocks(self.verbose)), *self.describe_inputs(model)]
        if result.interrupted or not self.verify:
            return self.present(result, [model], data, blocks)
        with status.stage("verifying"):
            check = verify(model, result, seed=self.seed)
        data["verification"] = check.details
        agrees = check.details["agrees"]
        blocks += check.summary if agrees and not self.verbose else check.blocks()
        return self.present(result, [model], data, blocks) or (
            Code.NEGATIVE if agrees is False else Code.OK
        )

    def _sweep(self, model: Model, options: dict[str, Any]) -> int:
        if self.method not in ("auto", "simulate") and "uncertainty" not in options:
            self.reject(f"with --method {self.method}", "seed")
        sizes = [len(points) for points in declared_sweeps(model)]
        options = {"properties": True, "progress": status.on_points, **options}
        table = sweep(model, None if sizes else {}, self.method, **options)
        if not sizes and (result := table.rows[0].result):
            provenance = result.provenance and replace(result.provenance, seed=table.seed)
            result = replace(
                result,
                notes=(*result.notes, *table.notes),
                converged=result.converged and table.complete,
                provenance=provenance,
                seconds=table.seconds,
            )
            text = describe_result(result, model, self.verbose)
            code = self.present(result, [model], blocks=text)
            return Code.INTERRUPTED if table.interrupted else code
        rows = iter(table.rows)
        parts = (
            [table]
            if table.interrupted
            else [replace(table, rows=tuple(islice(rows, n))) for n in sizes]
        )
        blocks = (block for part in parts for block in part.blocks(self.verbose))
        return self.present(table, [model], {"sweeps": [part.to_dict() for part in parts]}, blocks)

    def _explain(self, model: Model) -> int:
        survey = methods(model)
        name, measures = predict_method(model, survey)
        if self.json:
            records = [
                {
                    "method": m.name,
                    "applies": m.applies,
                    "certain": m.certain,
                    "exact": m.exact,
                    "scope": m.title,
                    "cost": m.cost,
                    "reasons": [diagnostic_record(d) for d in m.reasons],
                }
                for m in survey
            ]
            print_json(
                {"model": model.name, "auto": name, "auto_for": measures, "methods": records}
            )
            return Code.OK
        rows = tuple(
            (
                m.name,
                ("no", "yes")[m.applies] if m.certain else "perhaps",
                ("no", "yes")[m.exact],
                m.cost,
            )
            for m in survey
        )
        print_blocks(
            [
                f"The automatic choice is {name}{measures and f' for {measures}, and other methods for the rest'}.",
                Table(tuple(map(Column, ("method", "applies", "exact", "cost"))), rows),
                *(
                    f"{m.name}: {d.message} [{d.code}]"
                    + (f" (line {position(d.span.source, d.span.start).line})" if d.span else "")
                    for m in survey
                    for d in m.reasons[: None if self.verbose else MAX_REASONS]
                ),
            ]
        )
        return Code.OK


def _add_properties(measured: Result | None, model: Model, options: dict[str, Any]) -> Result:
    """Check the properties, but do not lose the measures if the user interrupts that."""
    try:
        return add_properties(measured, model, options)
    except KeyboardInterrupt:
        if measured is None:
            raise
        note = Note("interrupted before the properties were checked", NoteKind.PROPERTY)
        return replace(measured, details={**measured.details, "interrupted": True}).with_notes(note)
