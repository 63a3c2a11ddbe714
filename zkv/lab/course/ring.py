"""The steps for the course's first program: nodes on a hash ring, without a coordinator."""

from zkv.lab.course.rows import KEYS, Rows
from zkv.lab.course.servers import Servers, StepFailed
from zkv.lab.course.steps import Steps


class RingCheck:
    """Tests the nodes at these ports. After the last step, all of them are on the ring again."""

    def __init__(self, nodes: list[int], timeout_s: float) -> None:
        self._servers = Servers(nodes, timeout_s)
        self._rows = Rows(self._servers, nodes)
        self._nodes = nodes
        self._leaving = nodes[-1]

    def steps(self) -> Steps:
        """Return the steps by their titles."""
        return {
            "each node answers /status": self._rows.check_nodes,
            "/put stores rows": lambda: self._rows.write(self._nodes),
            "/get finds each key through each node": self._get,
            "/get answers 404 for a missing key": self._rows.check_missing_key,
            "/put replaces a value": self._rows.check_overwrite,
            "/leave loses no row": self._leave,
            "/join loses no row": self._join,
        }

    def _get(self) -> None:
        self._rows.expect(
            self._nodes,
            "A node must forward a request to the key's owner. All nodes need the same peers and the same hash: "
            "Python's hash() differs between processes.",
        )

    def _leave(self) -> None:
        before = {key: self._holders(key, self._nodes) for key in KEYS}
        self._leaving = max(self._nodes, key=lambda node: sum(node in holders for holders in before.values()))
        others = self._others()
        for node in [*others, self._leaving]:
            self._servers.post(node, "/leave", node=f"node:{self._leaving}")
        for key, old in before.items():
            new = self._holders(key, others)
            seen = f"The key {key!r} was on the nodes {old}. After {self._leaving} left, it is on {new or 'none'}."
            if len(new) < min(len(old), len(others)):
                raise StepFailed(
                    seen, "Rows were lost at the leave. The leaving node must send each row to its new owners."
                )
            if set(old) - {*new, self._leaving}:
                raise StepFailed(seen, "Only the rows of the leaving node may move. Use a ring, not `% nodes`.")
        self._rows.expect(others, "Each node must remove the leaving node from its ring before rows are placed.")

    def _join(self) -> None:
        for node in [self._leaving, *self._others()]:
            self._servers.post(node, "/join", node=f"node:{self._leaving}")
        self._rows.expect(self._nodes, "At a join, each node must send the new node the rows that it now owns.")

    def _others(self) -> list[int]:
        return [node for node in self._nodes if node != self._leaving]

    def _holders(self, key: str, nodes: list[int]) -> list[int]:
        return [node for node in nodes if self._rows.read(node, key, "get_local") is not None]
