"""Weighted max-min fair sharing of links; see :func:`spn.core.net.semantics.link_rates`."""

import cython
from cython import bint, cast, cfunc, double, exceptval, inline, nogil, p_int, pointer, sizeof, void
from cython.cimports.libc.math import INFINITY, isnan
from cython.cimports.libc.stdint import int64_t
from cython.cimports.spn.kernels.common import Index
from cython.cimports.spn.kernels.tables import (
    Component,
    Context,
    Flow,
    Group,
    LinkLoad,
    Net,
    Network,
)

from spn.kernels.expressions import evaluate_quantity
from spn.kernels.memory import Arena
from spn.kernels.net import span_size


@cfunc
@exceptval(check=True)
def new_network(arena: Arena, net: pointer[Net]) -> Network:
    """Allocate the flows, link loads and workspace for bandwidth sharing."""
    flows = cast(pointer[Flow], arena.allocate(net.size.groups, sizeof(Flow)))
    loads = cast(pointer[LinkLoad], arena.allocate(net.size.links, sizeof(LinkLoad)))
    rising = cast(p_int, arena.allocate(net.size.groups, sizeof(cython.int)))
    return Network(flows, loads, rising)


@cfunc
@inline
@nogil
@exceptval(check=False)
def share_links(
    context: pointer[Context], network: pointer[Network], component: pointer[Component]
) -> bint:
    """Compute speeds, bandwidths and link loads from the flows' counts; False if undefined."""
    net = context.net
    if component.uniform_group >= 0:
        flow = network.flows + component.uniform_group
        group = net.groups + component.uniform_group
        flow.speed, flow.bandwidth = group.speed.value, equal_share(group, flow.count)
        for link in net.indices[group.links.begin : group.links.end]:
            network.loads[link].used = flow.count * flow.bandwidth
        return True
    n_rising: Index = 0
    for link in net.indices[component.links.begin : component.links.end]:
        network.loads[link].used = 0.0
    for g in net.indices[component.members.begin : component.members.end]:
        flow = network.flows + g
        group = net.groups + g
        flow.bandwidth = 0.0
        if flow.count == 0:
            continue
        flow.speed = evaluate_quantity(context, group.speed)
        flow.share = evaluate_quantity(context, group.share) if flow.speed > 0.0 else 0.0
        if isnan(flow.speed) or isnan(flow.share):
            return False
        if span_size(group.links) == 0:
            flow.bandwidth = 1.0
        elif flow.share > 0.0:
            network.rising[n_rising] = g
            n_rising += 1
    while n_rising > 0:
        n_rising = fill_to_bottleneck(net, network, component, n_rising)
    return True


@cfunc
@inline
@nogil
@exceptval(check=False)
def equal_share(group: pointer[Group], count: int64_t) -> double:
    """Divide the narrowest link equally among the transfers of one group, up to their cap."""
    return min(group.cap, group.narrowest / count) if count > 1 else min(group.cap, group.narrowest)


@cfunc
@nogil
@exceptval(check=False)
def fill_to_bottleneck(
    net: pointer[Net], network: pointer[Network], component: pointer[Component], n_rising: Index
) -> Index:
    """Raise all rising flows until some must stop, and return how many can rise further."""
    loads = network.loads
    for link in net.indices[component.links.begin : component.links.end]:
        loads[link].shares = 0.0
    for g in network.rising[:n_rising]:
        for link in net.indices[net.groups[g].links.begin : net.groups[g].links.end]:
            loads[link].shares += network.flows[g].count * network.flows[g].share
    level: double = INFINITY
    for g in network.rising[:n_rising]:
        flow = network.flows + g
        flow.limit = net.groups[g].cap / flow.share
        for link in net.indices[net.groups[g].links.begin : net.groups[g].links.end]:
            spare = max(0.0, net.bandwidths[link] - loads[link].used)
            flow.limit = min(flow.limit, spare / loads[link].shares)
        level = min(level, flow.limit)
    remaining: Index = 0
    for g in network.rising[:n_rising]:
        if network.flows[g].limit > level * (1 + 1e-12):  # semantics.NEARLY_FULL
            network.rising[remaining] = g
            remaining += 1
        else:
            fix_bandwidth(net, network, g, level)
    return remaining


@cfunc
@inline
@nogil
@exceptval(check=False)
def fix_bandwidth(net: pointer[Net], network: pointer[Network], g: Index, level: double) -> void:
    """Freeze a group at a level of progressive filling and add its load to its links."""
    flow = network.flows + g
    group = net.groups + g
    flow.bandwidth = min(level * flow.share, group.cap)
    for link in net.indices[group.links.begin : group.links.end]:
        network.loads[link].used += flow.count * flow.bandwidth
