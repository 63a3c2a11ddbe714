"""The dashboard of a real cluster in Chromium."""

import pytest

from tests.cluster.waits import wait_until
from tests.gateway.gateways import running_gateway
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]

MARKUP = '<img src=x onerror="document.title=1">'


def test_page_shows_keys_changes_and_failures_as_text(zkv_cluster, browser, monkeypatch):
    monkeypatch.setenv("ZKV_PROGRAM", MARKUP)

    def shows(place, text):
        wait_until(lambda: text in browser.find_element("id", place).text, f"#{place} shows {text}")

    with (
        ClaimedPorts(1) as claimed,
        running_gateway(zkv_cluster, "--http", f"127.0.0.1:{claimed.ports[0]}"),
        zkv_cluster.client() as client,
    ):
        client.put(MARKUP, MARKUP)
        browser.set_window_size(1400, 900)  # a text that is cut off counts as not shown
        browser.get(f"http://127.0.0.1:{claimed.ports[0]}/")
        shows("nodes", "node3")
        shows("shards", "default")
        shows("coordinators", "leader")
        shows("gateways", f":{claimed.ports[0]}")
        browser.find_element("tag name", "body").send_keys("/")
        browser.switch_to.active_element.send_keys(MARKUP + "\n")
        shows("found", zkv_cluster.leader_of(MARKUP))
        browser.find_element("link text", "Open the row").click()
        shows("detail", MARKUP)
        assert browser.find_element("css selector", "#detail textarea").get_property("value") == MARKUP
        browser.find_element("id", "follow").click()
        shows("progress", "Following")
        client.put(MARKUP + "\a", MARKUP)
        shows("items", MARKUP + r"\x07")
        browser.find_element("id", "to-overview").click()
        hot = browser.find_element("id", "hot")
        wait_until(lambda: [client.get(MARKUP) for _ in range(50)] and MARKUP in hot.text, "the hot key is shown")
        load = browser.find_element("id", "load")
        wait_until(lambda: [client.get(MARKUP)] and MARKUP in load.text, "the name of the program is shown as text")
        browser.refresh()  # the history is from before the page
        wait_until(lambda: browser.find_elements("css selector", "#rates path[d^=M]"), "the history is drawn")
        zkv_cluster.kill("node2")
        shows("warnings", "node2")
        browser.set_window_size(375, 700)
        assert browser.execute_script("return document.documentElement.scrollWidth <= innerWidth")
        assert browser.find_elements("tag name", "img") == []
        assert browser.get_log("browser") == []
