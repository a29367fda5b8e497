"""Fixtures and settings for all tests."""

import ast
import gc
import inspect
import os
import signal
import sys
from collections.abc import Iterator
from importlib import import_module

import pytest
from hypothesis import HealthCheck, settings
from hypothesis.internal.conjecture import providers

# With one pytest worker per core, idle BLAS threads would only spin.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")

settings.register_profile(
    "fast",
    max_examples=15,
    deadline=None,
    derandomize=True,
    suppress_health_check=list(HealthCheck),
)
settings.register_profile("thorough", settings.get_profile("fast"), max_examples=150)
settings.load_profile("fast")
# Hypothesis would parse all imported modules for constants to try. That takes seconds, and makes
# the examples of a test depend on which tests ran before it.
providers.is_local_module_file = lambda path: False


@pytest.fixture(autouse=True)
def ignore_questions_if_marked(request: pytest.FixtureRequest) -> Iterator[None]:
    """Random nets and corner cases of the semantics have no author who could answer."""
    with pytest.MonkeyPatch.context() as patch:
        if request.node.get_closest_marker("as_written"):
            patch.setattr("spn.core.errors.Diagnostic.stops_results", False)
        yield


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--sample", type=int, default=1, metavar="N", help="run only every N-th test")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    items[:] = items[:: config.getoption("sample")]


def pytest_configure(config: pytest.Config) -> None:
    """Prepare this process and those that it starts."""
    # Background jobs ignore SIGINT, and the commands that tests interrupt would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    # COLUMNS makes commands wrap their sentences. readline sets it without updating os.environ.
    os.environ.pop("COLUMNS", None)
    os.unsetenv("COLUMNS")
    gc.set_threshold(100_000, 50)  # as in the spn command
    if hasattr(config, "workerinput"):
        # The other workers of pytest-xdist use the other cores, so further threads and processes
        # would only add overhead. The tests of parallel runs set n_jobs themselves.
        os.sched_getaffinity = lambda _: {0}
    # Without cached bytecode, every worker and every command that a test starts compiles the package.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False


def pytest_collection_finish() -> None:
    gc.freeze()  # modules and test items live to the end, so do not scan them again


def pytest_sessionfinish(session: pytest.Session) -> None:
    # A worker of pytest-xdist sends itself SIGINT if it needs more than 5 s to shut down. On a loaded
    # machine, that would print a KeyboardInterrupt although all tests have ended.
    if hasattr(session.config, "workerinput"):
        signal.signal(signal.SIGINT, signal.SIG_IGN)


@pytest.fixture(autouse=True, scope="session")
def check_bounds_of_chains() -> None:
    """Check every Markov chain that a test solves against the structural bounds of its net."""
    from spn.solvers import CTMCSolver
    from tests.oracles import bounds_check

    summarise = CTMCSolver._summarise

    def check_and_summarise(solver, solution):
        if solution.converged():
            bounds_check.check(solution.model.net, solution.values)
        return summarise(solver, solution)

    pytest.MonkeyPatch().setattr(CTMCSolver, "_summarise", check_and_summarise)


@pytest.fixture
def short_loops(monkeypatch: pytest.MonkeyPatch) -> None:
    """Detect zero-time loops early. Random nets often have one, and Python engines are slow."""
    monkeypatch.setattr("spn.simulation.engines.protocol.MIN_LOOP_FIRINGS", 2000)


@pytest.fixture
def uninstall(monkeypatch: pytest.MonkeyPatch):
    """Return a function that hides a library from the module of spn that imports it lazily."""

    def hide(library: str, importer: str) -> None:
        module = import_module(importer)
        monkeypatch.setitem(sys.modules, library, None)
        for node in ast.parse(inspect.getsource(module)).body:
            if getattr(node, "is_lazy", False) and library in ast.unparse(node):
                for alias in node.names:  # An earlier test may have resolved the name.
                    monkeypatch.delitem(vars(module), alias.name)
                exec(ast.unparse(node), vars(module))

    return hide
