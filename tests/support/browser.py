"""Chromium and the `dashboard` command, for tests of the dashboard's page."""

import contextlib
import os
import re
import shutil
import subprocess
import time

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Error, expect, sync_playwright

from support.commands import COMMAND
from support.networks import TIMEOUT

FLAGS = [
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-sandbox",
]

expect.set_options(timeout=1000 * TIMEOUT)


NETWORK_CHANGED = "ERR_NETWORK_CHANGED"
"""Chromium aborts requests with this error, also to loopback, whenever a container starts or stops on the machine."""


@contextlib.contextmanager
def chromium():
    """Starts the machine's Chromium."""
    path = next(filter(None, map(shutil.which, ("chromium", "chromium-browser", "google-chrome"))), None)
    if path is None:
        pytest.skip("no Chromium on PATH: apt-get install chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=FLAGS)
        yield browser
        browser.close()


def new_page(browser, **options):
    page = browser.new_context(viewport={"width": 1360, "height": 900}, **options).new_page()
    page.set_default_timeout(1000 * TIMEOUT)
    return page


def visit(page, url):
    """Opens a URL, and loads it again until Chromium has aborted none of the page's files."""
    aborted = []

    def on_failure(request):
        if NETWORK_CHANGED in request.failure and request.resource_type in ("script", "stylesheet", "other"):
            aborted.append(request.url)

    page.on("requestfailed", on_failure)
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            page.goto(url)
        except Error as error:
            if NETWORK_CHANGED not in error.message and "interrupted by another navigation" not in error.message:
                raise
        else:
            if not aborted:
                break
        assert time.monotonic() < deadline, f"Chromium keeps aborting requests: {aborted}"
        with contextlib.suppress(Error):
            page.goto("about:blank")  # cancels the page's own reload
        aborted.clear()
    page.remove_listener("requestfailed", on_failure)


@contextlib.contextmanager
def checked_page(browser, url):
    """Opens the dashboard. Fails at the end if the page had an error, or sent a request to another origin."""
    page = new_page(browser)
    errors, origins = [], set()
    page.on("console", lambda message: NETWORK_CHANGED in message.text or errors.append(message.text))
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on("request", lambda request: origins.add(re.sub(r"(?<=\d)/.*", "/", request.url)))
    # Errors of a load that `visit` gave up follow from its missing files.
    page.on("framenavigated", lambda frame: frame.url == "about:blank" and errors.clear())
    visit(page, url)
    expect(page.locator("#connection")).to_have_text("live")
    yield page
    page.context.close()
    assert errors == [], errors
    assert origins == {url}


class Dashboard:
    """The running command, which can be killed and started again at the same port."""

    def __init__(self, *arguments, **environment):
        self._arguments, self._environment = arguments, os.environ | environment
        self.start("0")

    def start(self, port):
        command = [*COMMAND, "dashboard", *self._arguments, "--port", port]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=self._environment)
        match = re.search(r"http://127\.0\.0\.1:(\d+)/", self._process.stdout.readline())
        assert match is not None
        self.url, self.port = match[0], match[1]
        if "--allow-actions" in self._arguments:
            self.url_with_token = self._process.stdout.readline().split()[-1]

    def kill(self):
        self._process.kill()
        self._process.wait()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.kill()


def assert_accessible(browser, url, ready, scheme):
    """Runs axe-core's automatic checks, which include contrast, once the selector `ready` is visible."""
    page = new_page(browser, bypass_csp=True, color_scheme=scheme)  # axe is no part of the page
    visit(page, url)
    expect(page.locator(ready).first).to_be_visible()
    found = Axe().run(page)
    assert found.violations_count == 0, found.generate_report()
    page.context.close()
