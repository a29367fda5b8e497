"""The memory picture of a trajectory's state: one block of 64-bit words that the simulation kernel
works on.

``Z_`` are words of the header, ``S_`` words of a station's record (the clocks of one transition),
``C_`` of a clock's, ``K_`` of a key's (what heaps order by), ``Q_`` of a suspended clock's, ``P_``
of a pace's (a speed group), ``X_`` of a track's (an integral over time). A heap is its number of
items, then pairs: the first number of an item's key, and its id. A stream is the state of a
generator: four words.
"""

from __future__ import annotations

# header
Z_TIME = 0  # double: the time reached
Z_NOW = 1  # instant: two doubles (spn.simulation.engines.instants)
Z_FIRINGS = 3
Z_INSTANT = 4  # firings since time last passed
Z_LIMIT = 5  # of them
Z_PHASE = 6
# the only transition fired since the last tangible marking, -1 where there were several (then see
# the dirty bits)
Z_FIRED = 7
Z_PROBLEM = 8  # transition that stopped the kernel
Z_MARKING = 9  # offsets from here on
Z_STATIONS = 10
Z_PACES = 11
# of what may happen next: transitions, then groups, then transitions again (for entering links)
Z_KEYS = 12
Z_HEAP = 13
Z_STACK = 14
Z_OUT = 15  # pairs (transition, weight)
Z_COUNTS = 16  # firings of each transition
# bits of the timed transitions to look at, 62 a word: a word for each 62 words that says which are
# not 0, then the words
Z_DIRTY = 17
Z_DIRTY_WORDS = 18  # number of the former
# number of enabled immediates, then their bits in the order of the compiled net's list, 62 a word
Z_ENABLED = 19
Z_LOOK = 20  # room for a list of transitions
Z_TRACKS = 21  # of the expressions
Z_DIRTY_EXPRESSIONS = 22  # list, then one flag each
Z_DIRTY_PACES = 23  # list
Z_TIES = 24  # room for ids
# of each transition: offset of a list of pairs (program or 0 for one, sum), 0 for none
Z_REWARDS = 25
Z_LINK_TRACKS = 26
Z_LINK_WORK = 27  # two doubles a link: used, demand
Z_BAD = 28  # per transition: 1 where its enabling was found undefined
Z_STREAM = 29  # the stream of choices among clocks; at first that of everything
# for each crowd the offset of the list of the memberships of those that its place alone may
# disable;
Z_CROWDS = 30
# of one with a gate: whether it is open, their number, and their bits as those of the enabled
# offset of the part of the direct method (spn.simulation.engines.direct.layout), where it is used
Z_DIRECT = 31
Z_MEMBER_AT = 32  # place of each membership in that list, -1 outside
Z_SEPARATE = 35  # 1 where transitions have streams of their own
Z_TARGET = 34  # clocks for which it has no room (GROW)
# of the rows that joint distributions draw: a record each, and the columns of each after it
Z_JOINT = 36
Z_ACTIVITY = 33  # one A_ record per transition
Z_SIZE = 40

# phases
READY = 0
CLOCKS = 1  # the clocks have to be brought in line with the marking
START = 2
FIRING = 3  # immediates may be enabled

# key, at the head of a clock's record too
K_VALUE = 0  # instant
K_LOW = 1  # its second double
K_AT = 2  # place in the heap, -1 outside
K_SIZE = 4

C_TOTAL = 3  # work drawn
C_STARTED = 4  # instant
C_ENTERING = 6
C_SIZE = 8

Q_LEFT = 0  # pair
Q_STARTED = 2  # instant
Q_TOTAL = 4
Q_ENTERING = 5
Q_SIZE = 6

# activity of a transition, see spn.simulation.engines.protocol.Counter
A_PROGRESS = 0  # track: 1 while the speed is positive; a speed group uses that of its first member
A_OFFERS = 3  # double
A_EXPECTED = 4  # double
A_SIZE = 5
UNLIKELY = 0.1  # a branch is unlikely if its weight is below this fraction of the largest weight

S_RUNNING = 0
S_RESET = 1
S_STARTS = 2  # number of delays drawn
S_CHANGED = 3  # its clocks changed since it was last posted
S_STREAM = 4  # offset of the stream that it draws from
S_SINCE = 5
S_ACTIVE = 6  # 1 where only places of crowds may disable it
S_INTEGRAL = 7
S_SUSPENDED = 8
S_ROOM = 9
S_CLOCKS = 10
S_PARK = 11
S_WORKING = 12  # heap of the clocks that work
S_ENTERING = 13  # heap of the clocks in their latency
S_CHOICES = 14  # offset of the stream for choices among several of which it is the first
S_MEMBER = 15  # place among the members of its group
S_SIZE = 16

P_ATTAINED = 0  # pair
P_SINCE = 2  # pair
P_RATE = 4
P_SHARE = 5
P_WORKING = 6
P_TOUCHED = 7
P_DIRTY = 8
P_DONE = 9
P_KEYS = 10
P_HEAP = 11
P_WEIGHT = 12
P_SPEED = 13
P_LIMIT = 14
P_RISING = 15
P_SIZE = 16

BITS = 62  # of a word that sets of transitions use

X_VALUE = 0
X_SINCE = 1
X_INTEGRAL = 2
X_SIZE = 3

# status
DONE = 0
HORIZON = 1
STILL = 2
GROW = 3
CROSSED = 4  # a watched expression left its bounds
WRONG = -1
LOOP = -2
