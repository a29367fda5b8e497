"""Pages in a real browser: a headless Chromium, driven through its DevTools protocol over a pipe,
which takes no package.

    def test_page(browser, tmp_path):
        page = browser.open(tmp_path / "page.html")
        page.click("#run")
        page.wait("document.querySelector('#count').textContent === '3'")
        assert not page.problems and not page.requests

The program is the one that SPN_CHROMIUM names, else one found on the PATH; where there is none, the
tests are skipped.
"""

from __future__ import annotations

import base64
import contextlib
import fcntl
import json
import os
import select
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

PROGRAMS = ("chromium", "chromium-browser", "google-chrome-stable", "google-chrome")
FLAGS = (
    "--headless",
    "--remote-debugging-pipe",
    "--disable-gpu",
    "--disable-quic",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--hide-scrollbars",
)
PATIENCE = 30.0  # seconds for an answer of the browser
# Chromium reads from descriptor 3 and writes to 4.
LAUNCH = (
    "import os, sys; os.dup2(int(sys.argv[1]), 3); os.dup2(int(sys.argv[2]), 4); "
    "os.execvp(sys.argv[3], sys.argv[3:])"
)
BOX = """(() => {
  const found = document.querySelector(%s);
  found?.scrollIntoView({ block: "center", behavior: "instant" });
  const box = found?.getBoundingClientRect();
  return box ? [box.left, box.top, box.width, box.height] : null;
})()"""
KEYS = {
    "Enter": (13, "\r"),
    "Tab": (9, ""),
    " ": (32, " "),
    "Escape": (27, ""),
    "Home": (36, ""),
    "End": (35, ""),
}
KEYS |= {"ArrowLeft": (37, ""), "ArrowUp": (38, ""), "ArrowRight": (39, ""), "ArrowDown": (40, "")}


def program() -> str | None:
    """The path of the browser, or None where there is none."""
    named = os.environ.get("SPN_CHROMIUM")
    return (
        shutil.which(named)
        if named is not None
        else next((found for p in PROGRAMS if (found := shutil.which(p))), None)
    )


@dataclass
class Page:
    """A tab. ``problems`` are errors of its console and scripts, ``requests`` the addresses that it
    asked for besides its own.
    """

    browser: Browser
    session: str
    address: str
    _problems: list[str] = field(default_factory=list)
    _requests: list[str] = field(default_factory=list)

    @property
    def problems(self) -> list[str]:
        self.evaluate("0")  # what happened before has been told by now
        return self._problems

    @property
    def requests(self) -> list[str]:
        self.evaluate("0")
        return self._requests

    def send(self, method: str, **parameters: Any) -> dict[str, Any]:
        """A command of the DevTools protocol to this tab."""
        return self.browser.send(method, self.session, **parameters)

    def evaluate(self, script: str) -> Any:
        """The value of an expression in the page (as JSON has it); promises are awaited."""
        found = self.send(
            "Runtime.evaluate",
            expression=script,
            returnByValue=True,
            awaitPromise=True,
            userGesture=True,
        )
        if "exceptionDetails" in found:
            raise AssertionError(f"{script}: {_exception(found['exceptionDetails'])}")
        return found["result"].get("value")

    def wait(self, condition: str, seconds: float = 10.0) -> None:
        """Until an expression is true."""
        end = time.monotonic() + seconds
        while not self.evaluate(f"Boolean({condition})"):
            if time.monotonic() > end:
                raise AssertionError(f"not so within {seconds:g} s: {condition}")
            time.sleep(0.02)

    def text(self, selector: str) -> str:
        """The text of the first element that matches, as it is seen."""
        return str(self.evaluate(f"document.querySelector({json.dumps(selector)}).innerText"))

    def hover(self, selector: str, across: float = 0.5, down: float = 0.5) -> tuple[float, float]:
        """Move the mouse over the first element that matches, to this share of its width and
        height; where that is.
        """
        box = self.evaluate(BOX % json.dumps(selector))
        assert box is not None, f"there is no {selector}"
        at = (box[0] + across * box[2], box[1] + down * box[3])
        self.mouse("mouseMoved", *at)
        return at

    def click(self, selector: str, across: float = 0.5, down: float = 0.5) -> None:
        """A click as by a reader's mouse."""
        at = self.hover(selector, across, down)
        self.mouse("mousePressed", *at, button="left", clickCount=1)
        self.mouse("mouseReleased", *at, button="left", clickCount=1)

    def mouse(self, kind: str, x: float, y: float, **more: Any) -> None:
        self.send("Input.dispatchMouseEvent", type=kind, x=x, y=y, **more)

    def press(self, key: str) -> None:
        """A key, by its name in the DOM (``Enter``, ``ArrowLeft``, ``a``), sent to what has the
        focus.
        """
        code, text = KEYS.get(key, (ord(key[0].upper()), key))
        self.send(
            "Input.dispatchKeyEvent",
            type="keyDown",
            key=key,
            windowsVirtualKeyCode=code,
            **({"text": text} if text else {}),
        )
        self.send("Input.dispatchKeyEvent", type="keyUp", key=key, windowsVirtualKeyCode=code)

    def look(
        self, *, width: int = 1280, height: int = 800, dark: bool = False, scripts: bool = True
    ) -> None:
        """The size of the window, the colours that the reader prefers, and whether scripts run
        (from the next page on).
        """
        self.send(
            "Emulation.setDeviceMetricsOverride",
            width=width,
            height=height,
            deviceScaleFactor=1,
            mobile=False,
        )
        preferred = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.send("Emulation.setEmulatedMedia", features=[preferred])
        self.send("Emulation.setScriptExecutionDisabled", value=not scripts)

    def go(self, address: str | Path) -> None:
        """Open an address and wait until it is loaded."""
        self.address = address.resolve().as_uri() if isinstance(address, Path) else address
        self.browser.loaded.discard(self.session)
        found = self.send("Page.navigate", url=self.address)
        assert "errorText" not in found, f"{self.address}: {found['errorText']}"
        self.browser.until(lambda: self.session in self.browser.loaded, f"{self.address} to load")

    def picture(self, *, whole: bool = True) -> bytes:
        """A PNG of the whole page, or of the window."""
        return base64.b64decode(
            self.send(
                "Page.captureScreenshot",
                format="png",
                captureBeyondViewport=whole,
                **self._clip(whole),
            )["data"]
        )

    def _clip(self, whole: bool) -> dict[str, Any]:
        size = self.send("Page.getLayoutMetrics")["cssContentSize"] if whole else None
        return {"clip": {**size, "scale": 1}} if size else {}

    def printed(self) -> bytes:
        """The page printed to PDF, on the paper that it asks for."""
        return base64.b64decode(
            self.send("Page.printToPDF", preferCSSPageSize=True, printBackground=False)["data"]
        )

    def heard(self, method: str, told: dict[str, Any]) -> None:
        """Keep what matters of an event."""
        match method:
            case "Runtime.exceptionThrown":
                self._problems.append(_exception(told["exceptionDetails"]))
            case "Runtime.consoleAPICalled" if told["type"] in ("error", "assert"):
                self._problems.append(
                    " ".join(str(a.get("value", a.get("description", ""))) for a in told["args"])
                )
            case "Log.entryAdded" if told["entry"]["level"] == "error":
                self._problems.append(told["entry"]["text"])
            case "Network.requestWillBeSent":
                url = told["request"]["url"]
                if url.partition("#")[0] != self.address.partition("#")[0] and not url.startswith(
                    ("data:", "blob:")
                ):
                    self._requests.append(url)


class Browser:
    """A Chromium with a new, empty profile; ``open`` makes tabs that share nothing."""

    def __init__(self, path: str) -> None:
        self.profile = tempfile.mkdtemp(prefix="chromium-")
        root = ("--no-sandbox",) if os.geteuid() == 0 else ()
        theirs_in, self.out = os.pipe()
        self.into, theirs_out = os.pipe()
        # out of the way of 3 and 4
        theirs = [fcntl.fcntl(fd, fcntl.F_DUPFD, 10) for fd in (theirs_in, theirs_out)]
        command = [
            sys.executable,
            "-c",
            LAUNCH,
            *map(str, theirs),
            path,
            *FLAGS,
            *root,
            f"--user-data-dir={self.profile}",
            "about:blank",
        ]
        with open(f"{self.profile}/log", "wb") as log:
            self.process = subprocess.Popen(
                command, pass_fds=theirs, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        for fd in (theirs_in, theirs_out, *theirs):
            os.close(fd)
        self.pages: dict[str, Page] = {}
        self.loaded: set[str] = set()
        self.answers: dict[int, dict[str, Any]] = {}
        self.rest = b""
        self.last = 0

    def open(
        self,
        address: str | Path,
        *,
        width: int = 1280,
        height: int = 800,
        dark: bool = False,
        scripts: bool = True,
    ) -> Page:
        """A new tab with that address or file, loaded."""
        context = self.send("Target.createBrowserContext", disposeOnDetach=True)["browserContextId"]
        target = self.send("Target.createTarget", url="about:blank", browserContextId=context)[
            "targetId"
        ]
        session = self.send("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        page = self.pages[session] = Page(self, session, "")
        for domain in ("Page", "Runtime", "Log", "Network"):
            page.send(f"{domain}.enable")
        page.look(width=width, height=height, dark=dark, scripts=scripts)
        page.go(address)
        return page

    def send(self, method: str, session: str = "", **parameters: Any) -> dict[str, Any]:
        """A command of the DevTools protocol (https://chromedevtools.github.io/devtools-protocol)
        and its answer.
        """
        self.last += 1
        number = self.last
        message = {
            "id": number,
            "method": method,
            "params": parameters,
            **({"sessionId": session} if session else {}),
        }
        try:
            os.write(self.out, json.dumps(message).encode() + b"\0")
        except BrokenPipeError:
            raise AssertionError(f"the browser has gone: {self._log()}") from None
        self.until(lambda: number in self.answers, f"an answer to {method}")
        answer = self.answers.pop(number)
        assert "error" not in answer, f"{method}: {answer['error']['message']}"
        result: dict[str, Any] = answer["result"]
        return result

    def until(self, done: Any, what: str) -> None:
        """Listen until something has happened."""
        end = time.monotonic() + PATIENCE
        while not done():
            ready, _, _ = select.select([self.into], [], [], max(0.0, end - time.monotonic()))
            assert ready, f"waited {PATIENCE:g} s for {what}"
            data = os.read(self.into, 1 << 20)
            assert data, f"the browser has gone while we waited for {what}: {self._log()}"
            *messages, self.rest = (self.rest + data).split(b"\0")
            for message in messages:
                self._take(json.loads(message))

    def _take(self, message: dict[str, Any]) -> None:
        if "id" in message:
            self.answers[message["id"]] = message
            return
        session = message.get("sessionId", "")
        if message["method"] == "Page.loadEventFired":
            self.loaded.add(session)
        if session in self.pages:
            self.pages[session].heard(message["method"], message["params"])

    def _log(self) -> str:
        return Path(self.profile, "log").read_text(errors="replace")[-2000:]

    def close(self) -> None:
        with contextlib.suppress(AssertionError):  # it may be gone before it answers
            self.send("Browser.close")
        os.close(self.out)
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()
        os.close(self.into)
        shutil.rmtree(self.profile, ignore_errors=True)


def _exception(details: dict[str, Any]) -> str:
    return str(details.get("exception", {}).get("description") or details.get("text"))


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    """One browser for all tests of a process."""
    path = program()
    if path is None:
        pytest.skip("there is no Chromium on the PATH, nor one that SPN_CHROMIUM names")
    opened = Browser(path)
    yield opened
    opened.close()
