"""Which timed profile holds on which cluster.

A time holds only for the kind of device on which it was taken. Clusters with one kind of device
share all profiles. Otherwise each cluster needs its own, unless the speed is estimated from a
``config.json``.
"""

from collections.abc import Mapping, Sequence
from itertools import combinations

from spn.core.formatting import join_names
from spn.lang.overrides import Params
from spn.sgd.errors import make_job_error
from spn.sgd.hardware.cluster import Cluster
from spn.sgd.model.inputs import Inputs
from spn.sgd.model.settings import split_values

Variants = Mapping[str, Inputs]  # the inputs of one profile, by the name of the network


def assign_clusters(
    profiles: Sequence[Variants], params: Params, has_alternatives: bool
) -> list[dict[str, Inputs]]:
    """Keep, of each profile, the networks whose devices it describes, or raise DataError.

    With `has_alternatives`, lists of values make the profiles differ in more than their times.
    """
    clusters = list({x.cluster.name: x.cluster for x in profiles[0].values()}.values())
    firsts = [next(iter(variants.values())) for variants in profiles]
    if "compute" in firsts[0].derived:
        if len(split_values(params.get("peak_flops", ()))) == 1 and _have_several_kinds(clusters):
            message = f"{_name_difference(clusters)}, but peak_flops has only one value"
            raise make_job_error(message, help="give one for each cluster, separated by commas")
        owners = [clusters] * len(profiles)
    else:
        recorded = [x.recorded_device for x in firsts]
        has_time_each = len(split_values(params.get("compute"))) == len(clusters) > 1
        is_paired = has_time_each and not has_alternatives
        owners = [[c] for c in clusters] if is_paired else _match_recordings(recorded, clusters)
    return [
        {name: x for name, x in variants.items() if x.cluster.name in {c.name for c in own}}
        for variants, own in zip(profiles, owners, strict=True)
    ]


def _match_recordings(recorded: Sequence[str], clusters: list[Cluster]) -> list[list[Cluster]]:
    """Return the clusters of each profile, given the name of its device or "" if that is unknown."""
    devices = list(dict.fromkeys(filter(None, recorded)))
    if len(devices) <= 1 and not _have_several_kinds(clusters):
        return [clusters] * len(recorded)
    owners = [[c for c in clusters if c.has_device(name)] for name in recorded]
    if all(owners) and all(any(c in own for own in owners) for c in clusters):
        return owners
    if len(devices) == len(recorded) == len(clusters):
        pairs = zip(clusters, owners, strict=True)
        if all(cluster in own or not (own or cluster.device) for cluster, own in pairs):
            return [[cluster] for cluster in clusters]
    if len(devices) > 1:
        raise make_job_error(
            f"the recordings are from {join_names(devices)}, but the clusters do not match them",
            help="give --cluster with one cluster for each kind of device, in the same order",
        )
    raise make_job_error(
        f"{_name_difference(clusters)}, and a time holds only for the device that was timed",
        help=f"give -p compute with {len(clusters)} times for the same batch, one for each cluster and "
        "separated by commas, or a folder of `spn record` from each kind of device, or only the model's config.json",
    )


def _have_several_kinds(clusters: Sequence[Cluster]) -> bool:
    return any(_differ(a, b) for a, b in combinations(clusters, 2))


def _differ(a: Cluster, b: Cluster) -> bool:
    """Return whether two clusters have different devices, by the best evidence that they state."""
    if a.peak_flops and b.peak_flops:
        return a.peak_flops != b.peak_flops
    if a.device and b.device:
        return not (a.has_device(b.device) or b.has_device(a.device))
    return (a.peak_flops, a.device, a.memory) != (b.peak_flops, b.device, b.memory)


def _name_difference(clusters: Sequence[Cluster]) -> str:
    a, b = next(pair for pair in combinations(clusters, 2) if _differ(*pair))
    verb = "have" if a.peak_flops and b.peak_flops else "may have"
    return f"{a.name or 'an unnamed cluster'} and {b.name or 'another'} {verb} different devices"
