"""What to import from a file of another tool."""

from collections.abc import Mapping
from dataclasses import field

from spn.core.immutable import immutable


@immutable(kw_only=True)
class Choice:
    """The net to read from a file (empty for its only net), overrides and loss policy."""

    net: str = ""
    values: Mapping[str, object] = field(default_factory=dict)
    lossy: bool = False
