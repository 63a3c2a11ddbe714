"""Drives the console in Chromium as a user would. If ZKV_CONSOLE_PICTURES names a directory, screenshots go there."""

import os
from pathlib import Path
from typing import Any

from tests.cluster.waits import wait_until

MARKUP = '<img src=x onerror="document.title=1">'


class Page:
    """The page of a user whose password is the name twice. Each method waits until its element is visible."""

    def __init__(self, browser: Any, port: int, user: str, within_s: float = 60) -> None:
        self.browser = browser
        self._within_s = within_s
        browser.execute_cdp_cmd("Emulation.clearDeviceMetricsOverride", {})
        browser.set_window_size(1400, 900)
        browser.get(f"http://{user}:{user * 2}@127.0.0.1:{port}/")
        self.find("#user", user)

    def as_phone(self) -> None:
        """A window cannot be as narrow as a phone."""
        screen = {"width": 390, "height": 760, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)

    def photograph(self, name: str) -> None:
        if directory := os.environ.get("ZKV_CONSOLE_PICTURES"):
            self.browser.save_screenshot(Path(directory, f"console-{name}.png"))

    def all(self, selector: str, text: str = "") -> list[Any]:
        script = "return [...document.querySelectorAll(arguments[0])].filter(one => one.checkVisibility() && one.textContent.includes(arguments[1]))"  # noqa: E501
        return self.browser.execute_script(script, selector, text)

    def find(self, selector: str, text: str = "") -> Any:
        wait_until(lambda: self.all(selector, text), f"{selector} shows {text!r}", within_s=self._within_s)
        return self.all(selector, text)[0]

    def texts(self, selector: str) -> list[str]:
        """The present texts of the visible elements. It reads them in one step, so none is replaced meanwhile."""
        script = "return [...document.querySelectorAll(arguments[0])].filter(one => one.checkVisibility()).map(one => one.textContent)"  # noqa: E501
        return self.browser.execute_script(script, selector)

    def type(self, selector: str, keys: str) -> None:
        field = self.find(selector)
        field.clear()
        field.send_keys(keys)

    def value(self, within: str = "#detail") -> str:
        return self.find(f"{within} textarea").get_property("value")

    def save(self, within: str = "#detail", label: str = "Save") -> None:
        """Returns when the page shows the item anew."""
        before = self.find("#detail h2")
        self.find(f"{within} button", label).click()
        wait_until(lambda: self.all("#detail h2") not in ([], [before]), "the change is saved")

    def delete(self, selector: str, text: str) -> None:
        self.find(selector, text).click()
        self.find("dialog button", "Delete").click()
