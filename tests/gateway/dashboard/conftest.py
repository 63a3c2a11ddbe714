"""Chromium, where `chromedriver` is on the PATH and selenium is installed. Names in .example are 127.0.0.1."""

import os
import shutil
from contextlib import contextmanager

import pytest

OFFLINE = ("background-networking", "component-update", "sync", "quic", "gpu")


@pytest.fixture
def browser():
    with _chromium() as started:
        yield started


@pytest.fixture(scope="module")
def shared_browser():
    with _chromium() as started:
        yield started


@contextmanager
def _chromium():
    webdriver, driver = pytest.importorskip("selenium.webdriver"), shutil.which("chromedriver")
    if driver is None:
        pytest.skip("needs chromedriver")
    options = webdriver.ChromeOptions()
    for flag in ("--headless", *(f"--disable-{name}" for name in OFFLINE), *["--no-sandbox"][: os.geteuid() == 0]):
        options.add_argument(flag)
    options.add_argument("--host-resolver-rules=MAP *.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
    options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
    with webdriver.Chrome(options, webdriver.ChromeService(driver)) as started:
        yield started
