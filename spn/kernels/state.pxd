# The state of a trajectory. It starts as zeros and contains no pointers, so a snapshot is a copy.

from libc.stdint cimport int64_t, uint64_t
from spn.kernels.common cimport Index, Status
from spn.kernels.tables cimport Choice, Context, Net, Network

ctypedef short Flag  # after writing a char, the C compiler would have to reload everything

cdef struct Stream:  # xoshiro256++
    uint64_t a, b, c, d

cdef struct Layer:  # of a ziggurat
    double width
    int64_t accept
    double height

cdef struct Instant:  # high + low ticks; see spn.simulation.engines.instants
    double high
    double low

cdef struct Event:
    Instant due
    Index item

cdef struct Heap:  # a view of an indexed binary heap
    Event* events
    int* positions  # by item: 1 + its position, or 0 if it is absent
    int* size

cdef struct Integral:  # of a step function
    double value
    double since
    double total  # up to `since`

cdef struct Clock:
    Instant due  # a time, or the attained work of its group; the remainder while it is suspended
    Instant started
    double work
    int64_t origin  # number of firings when it last started or resumed
    int64_t number  # of the transition's draws, up to and including its own
    bint delayed  # it is a transfer that waits for its latency
    int token  # its owner in a token place, or 0

# Row i of a token place has a Token, a TokenClock for each per-token transition and each timer, and
# then a Ticket for each timer.
cdef struct Token:
    int listed  # the token at position i
    int position, older, newer  # of token i
    int64_t entered  # Progress.token_moves when token i arrived
    int64_t serial  # TokenList.arrivals then

cdef struct TokenClock:
    int slot  # 1 + the slot of the token's running clock, or 0
    bint is_suspended
    Clock suspended

cdef struct Ticket:  # a token's position in the line of a timer; see spn.kernels.timers
    int64_t turn  # counted from 1; 0 if the token is not yet in the line
    int64_t stopped_at  # TimerState.updates when its clock was suspended
    double factor  # of the arm in which the clock ran last
    bint is_handed_on  # the clock was suspended only because the token moved

cdef struct TokenList:  # see spn.kernels.tokens
    Index offset, row_size, first_ticket  # bytes in Simulation.pool, and in a row
    Index n_rows, n_present, n_departed
    int64_t arrivals

cdef struct TimerState:
    int64_t turns  # given out so far
    int64_t updates
    int64_t valid_from  # Clocks that were suspended in earlier updates have been reset.
    bint reset  # its clocks end in the next tangible marking

cdef struct ArmState:
    Index offset  # of the heap of its waiting tokens, in bytes into Simulation.pool
    int capacity, n_waiting
    int n_running  # after the last update
    bint is_touched  # its room, tokens or clocks have changed since the last update
    int64_t room  # the clocks that its arcs and guard allow
    int64_t n_called  # tokens whose clocks start at the end of this update
    int64_t last_turn  # at least that of each running clock

cdef struct Call:  # a token whose clock is about to start
    int place  # a timer place
    int token

cdef struct Clocks:  # a view of one transition's part of the clock pool
    Clock* running
    Clock* suspended
    Heap working
    Heap delayed

cdef struct TransitionState:
    Integral clocks
    int64_t firings
    int64_t draws
    int64_t origin  # of a single clock
    int blocker  # position of the condition that last disabled it
    Flag reset  # its clocks end in the next tangible marking
    Flag changed  # its earliest clock must be scheduled again
    Flag watching
    Flag undefined
    Flag is_ranked  # its log entries have ranks, which take time in proportion to the clocks
    Index clocks_offset, events_offset, positions_offset  # bytes into Simulation.pool
    int capacity, n_working, n_delayed, n_suspended
    # for the convergence checks; see spn.simulation.engines.protocol.Counter
    Integral progress
    double offers
    double expected

cdef struct SourceState:  # of control variates
    double rate  # of an exponential transition
    double work  # of the latest draw

cdef struct GroupState:
    Instant attained  # work per clock since the group was last idle
    Instant since
    Instant busy_since  # when its component was last idle
    double rate
    Integral progress
    int n_queued  # members with working clocks
    bint changed  # its next expiry must be recomputed
    int n_tied  # members in the set of tied transitions
    Instant tied_at  # their attained work

cdef struct JointState:
    double level  # the uniform variate that selects a row, or a component of a shared draw
    double value  # of a shared draw
    int64_t draws

cdef struct Watcher:
    int transition
    int condition

cdef struct RankWord:  # 64 ranks and one node of a Fenwick tree that counts them
    uint64_t bits
    int count

cdef struct RankSet:
    int size
    int n_weighted
    int checksum  # exclusive or of the ranks, which identifies a single candidate
    int first_word
    int n_words  # a power of two
    bint closed  # its gate's condition fails
    int position  # 1 + its position in Simulation.enabled_sets, or 0

cdef enum:  # indices of rank sets; that of gate g is UNGATED + 1 + g
    TIED, UNGATED

cdef struct WorkList:  # a view of a set of indices in order of insertion
    int* items
    Flag* contains
    int* size

cdef struct Progress:
    double time  # seconds
    Instant now
    int64_t firings
    int64_t logged_at_start  # the firings in the log that have resolved the initial marking
    int64_t firings_at_instant
    int64_t token_moves  # firings with an arc to or from a token place
    bint initialised
    bint started  # the first tangible marking was reached
    bint settled  # the marking is tangible and nothing is stale
    bint has_controls  # they have been accumulated from the start
    bint has_next_time  # direct method
    double next_time
    int spent  # 1 + the transition whose expired event is still queued, or 0
    int n_events, n_enabled_sets, n_undefined, n_stale_timed, n_stale_averages, n_stale_components
    int n_heads, n_stale_timers
    int n_clocks  # that run in the pool

cdef struct Buffer:
    char* data
    Index size
    Index capacity

cdef struct Firing:  # an entry of the log
    double time
    Instant instant  # the same, exactly
    int64_t transition
    int64_t origin  # of the clock that expired, if any
    double work  # of a transfer: bytes times ticks per second
    int64_t clock  # Clock.number, if the transition has several servers
    int64_t rank  # of that clock among the running ones, or of its token; the oldest has 0

cdef struct Job:  # a job, or one link in the list of a batch; see spn.kernels.jobs
    Instant start
    int64_t serial  # grows with the start; 0 for the initial tokens
    int64_t collected_at  # the last firing that has listed it
    int64_t references  # by tokens and links
    Index member  # the job of a link; 0 in a job
    Index next  # the next link of the batch, or the next unused entry
    Index row  # the number of measured jobs that started before it
    bint is_measured, has_finished

cdef struct JobRow:  # a measured job; see spn.simulation.engines.jobs.JOB
    double start, end, delay  # in seconds
    int exit  # the transition by which it left, or -1
    int has_arrived

cdef struct JobToken:
    Index job  # a job, or the first link of a batch
    int64_t entered  # the firing that brought it to its place
    int64_t serial  # as Token.serial, if the simulator reports the departures from its place

cdef struct JobQueue:  # `size` tokens in order of arrival, from number `first` of a buffer
    Buffer buffer
    Index first, size

cpdef enum Pick:  # how an observer finds the job whose clock has expired
    OLDEST  # There is at most one server.
    RANK  # The log says how many older jobs it has overtaken.
    NUMBER  # The k-th job of the place has the k-th clock, which takes constant time to find.
    AT_RANDOM  # All running clocks were equally likely to expire.
    UNORDERED  # The same, and the order of the jobs in service no longer matters.

cdef struct Departure:  # an individual token with an ageing clock that a firing has removed
    int64_t place
    int64_t firing  # counted from 1
    int64_t position  # in the list of the place, from 0
    int64_t serial

cdef struct Tape:  # values of a leaf that Python has drawn in advance
    double* values
    Index remaining

cdef struct Simulation:
    Net net
    Context context
    Progress state
    Status status
    Index culprit  # transition that caused an error, or the place with TOO_MANY_TOKENS
    int64_t requested_clocks

    TransitionState* transitions
    Integral* rewards
    double* controls
    SourceState* sources
    WorkList stale_timed, stale_averages, stale_components, stale_timers
    Watcher* watchers
    int* n_watchers  # by shared place
    int* watcher_positions  # by condition
    RankSet* sets
    RankWord* words
    int* enabled_sets  # the open, non-empty sets of immediate transitions

    # Event queue. Its items are transitions, then groups, then transitions again for latencies.
    Heap queue
    Buffer pool
    TokenList* token_lists
    TimerState* timers
    ArmState* arms  # by timer place
    Heap heads  # the non-empty queues, by the entry of their oldest token
    GroupState* groups
    Event* member_events
    int* member_positions
    Network network
    Integral* link_usage
    JointState* joints
    int64_t* column_draws  # JointState.draws when the column was last read, or a cursor's draws

    # Direct method. Node i of the tree is the sum of nodes 2i and 2i + 1.
    double* clock_rates  # by ordinal; NULL for the event queue
    double* rate_tree
    Index first_leaf

    # What follows is not part of a saved state.
    Stream stream
    Stream* streams  # NULL, or one per transition for delays, the same for choices, one per joint
    Tape* tapes  # NULL, or one per leaf
    void* owner  # the Trajectory, which refills the tapes
    double idle_since  # the time of the last firing, if the run has ended at a later horizon
    bint logging
    Buffer log
    bint logs_start
    bint logs_departures
    Buffer departures
    Firing expired
    int expired_token
    bint has_bounds  # stop when the last reward's value leaves [low, high)
    double low, high
    int64_t max_firings_at_instant
    int64_t max_clocks
    uint64_t steps
    double slice_start
    Buffer calls
    Choice* choices
    int* ties
    Buffer[48] regions  # the memory that a saved state consists of, apart from the pool
    int n_regions
    Index fixed_size

# RESTART splitting

cdef struct Split:
    Buffer state
    Index region
    Index floor  # of the path that was split
    Index retrials

cdef struct SplitReward:  # the same fields as spn.simulation.splitting.restart.RUN_SUMS
    double before  # the current path's total when it was last read
    double total  # weighted, over all paths
    double final_rate
    double root  # contribution of the current root
    double visit  # of the current visit to the top region, unweighted

cdef struct RootSums:  # the same fields as spn.simulation.splitting.restart.ROOT_SUMS
    double sum, squares, largest, unsplit_squares, total, positive
