"""Values from a generated parameter file, and their adaptation to a model.

A value that a user types is meant for one model, so it is an error if the model lacks that
parameter, and a warning if the value has no effect. The file that ``spn calibrate`` writes is
different: it describes a job for any model, and simple models have fewer parameters. Each of its
values is therefore a :class:`FileSetting`, which says what a simpler model should get instead.

For example, a job compresses its 100 MB of gradients to a half::

    size = FileSetting("100 MB", needs="compression", fallback=FileSetting("(100 MB) * (0.5)"))
    compression = FileSetting("0.5", needs="compression", factor_of="size")

A model that declares ``compression`` gets both values. Any other gets only a size of 50 MB. This
module applies such rules, and :mod:`spn.sgd.prediction.calibrate` states them for training jobs.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from spn.core.errors import Diagnostic, Severity
from spn.core.immutable import immutable
from spn.core.model import Model
from spn.core.source import Source
from spn.lang.syntax import ast
from spn.lang.syntax.parse import parse_constant


@immutable()
class FileSetting:
    """A value from a calibration. It prints as its text.

    Attributes
    ----------
    text : str
        An expression of the model language.
    sample_size : int
        The number of observations behind a distribution, or 0. A model with too many workers for
        this sample is warned that it extrapolates the tail.
    needs : str
        A parameter without which a model cannot use this value, if there is one.
    fallback : FileSetting or None
        What a model without that parameter gets instead. With None, it gets no value.
    refers_to : (str, str) or None
        The name and the text of another value of the file that `text` mentions, such as the mean
        of a distribution. If the model is not given that parameter, the text replaces the name.
    scales_default : (str, str) or None
        For a fallback, another parameter and the factor by which its default has to grow. A model
        without accumulation computes 4 passes as one, so its batch grows: ``("batch", "4")``.
    factor_of : str
        The parameter whose fallback includes this value as a factor, if there is one.
    warn_if_set : (str, Diagnostic) or None
        A parameter that is doubtful in combination with this value, and the warning about it. For
        example, ``accumulation`` would multiply a logged step that may already contain all passes.
    """

    text: str
    sample_size: int = 0
    needs: str = ""
    fallback: FileSetting | None = None
    refers_to: tuple[str, str] | None = None
    scales_default: tuple[str, str] | None = None
    factor_of: str = ""
    warn_if_set: tuple[str, Diagnostic] | None = None

    def __str__(self) -> str:
        return self.text

    def __repr__(self) -> str:
        return repr(self.text)

    def find_mentions(self, name: str) -> list[ast.Name]:
        """Return the places at which the text refers to a parameter."""
        if name not in self.text:  # This saves parsing a long list of samples.
            return []
        expression = parse_constant(Source("<calibration>", self.text))
        return [node for node in ast.names(expression) if node.text == name]

    def substitute(self, name: str, expression: str) -> FileSetting:
        """Return a copy in which an expression takes the place of a parameter."""
        text = self.text
        # Working from the end keeps the earlier positions valid.
        for node in sorted(self.find_mentions(name), key=lambda node: -node.span.start):
            text = f"{text[: node.span.start]}({expression}){text[node.span.end :]}"
        return replace(self, text=text)


def is_optional(name: str, value: object) -> bool:
    """Return whether a value may be passed to a model that lacks the parameter `name`."""
    return isinstance(value, FileSetting) and value.needs == name


def adapt_settings(
    settings: Mapping[str, Any], file: ast.File, declared: tuple[str, ...]
) -> dict[str, Any]:
    """Return the overrides for the model in `file`, in which the `declared` names can be set."""
    adapted = {}
    fallbacks = {}
    for name, value in settings.items():
        if not (isinstance(value, FileSetting) and value.needs) or value.needs in declared:
            adapted[name] = value
        elif value.fallback:
            fallbacks[name] = value.fallback
    adapted |= fallbacks
    for name, value in adapted.items():
        if isinstance(value, FileSetting) and value.refers_to:
            # A distribution that is passed without its mean must not take the model's default.
            other, text = value.refers_to
            if other not in adapted or other not in declared:
                adapted[name] = value.substitute(other, text)
    factors = dict(value.scales_default for value in fallbacks.values() if value.scales_default)
    return _scale_defaults(file, factors) | adapted


def _scale_defaults(file: ast.File, factors: Mapping[str, str]) -> dict[str, FileSetting]:
    """Multiply the defaults of the named parameters, if they are plain integers.

    With 4 passes, the default of ``param batch : count = 32`` becomes 128. A formula is left as it
    is, because nothing shows whether ``512 div workers`` counts the samples of a pass or of a step.
    """
    scaled = {}
    for statement in file.statements:
        if isinstance(statement, ast.Param) and statement.default and not statement.derived:
            name = statement.name.text
            default = statement.default.span.text
            if name in factors and default.isdecimal():
                scaled[name] = FileSetting(f"({factors[name]}) * {default}")
    return scaled


def check_adaptation(
    model: Model, requested: Mapping[str, object], adapted: Mapping[str, object]
) -> Iterator[Diagnostic]:
    """Warn where the values of a file do not combine with the user's own.

    In the module's example, ``-p size=1GB`` replaces the size together with its fallback, so a
    model without ``compression`` loses that factor.
    """
    declared = {p.name for p in model.parameters}
    for name, value in sorted(requested.items()):
        if not isinstance(value, FileSetting) or name in declared or value.text == "1":
            continue
        target = value.factor_of
        if target in declared and not isinstance(requested.get(target), FileSetting):
            yield Diagnostic(
                code="W0202",
                severity=Severity.WARNING,
                message=f"{model.name} has no {name}, so its {target} is not multiplied by {value}",
                help=f"set {target} in the parameter file, or give it with this factor included",
            )
    for value in adapted.values():
        if isinstance(value, FileSetting) and value.warn_if_set:
            other, warning = value.warn_if_set
            if other in adapted:
                yield warning
