"""The state that decides how much a node's turn must do. `turn.py` describes the kinds of turns."""


class TurnMode:
    """Whether the present turn runs the timers, and what the next one may omit. Only its methods change its fields.

    Fields:

    - `has_timers`: the present or last turn runs the timers.
    - `timers_at_ms`: a turn that begins at this time or later must run them.
    - `allows_shortcut`: the last turn has left nothing for the next one, and nothing has happened since.
    - `is_continued`: the turn has stayed open for more messages, and has not proposed yet. It has timers.
    """

    def __init__(self) -> None:
        self.has_timers = True
        self.timers_at_ms = 0
        self.allows_shortcut = False
        self.is_continued = False

    def begin_with_timers(self, next_timers_ms: int) -> None:
        """Begin or continue a turn with timers. After a continued turn, they stay due."""
        self.has_timers, self.allows_shortcut = True, False
        if not self.is_continued:
            self.timers_at_ms = next_timers_ms

    def begin_without_timers(self) -> None:
        """Begin a turn before `timers_at_ms`."""
        assert not self.is_continued
        self.has_timers = False

    def add_timers(self) -> None:
        """Make the present turn end with the timers."""
        self.has_timers = True

    def make_timers_due(self) -> None:
        """Make the next turn run the timers."""
        self.timers_at_ms = 0

    def forbid_shortcut(self) -> None:
        """Note that the node may have effects which only a full turn takes."""
        self.allows_shortcut = False

    def continue_turn(self) -> None:
        """Leave this turn open for more messages: the next `Node.tick` continues it, and it ends with the timers."""
        self.has_timers, self.is_continued, self.timers_at_ms = True, True, 0

    def propose_with_timers(self) -> None:
        """Note that the turn takes no more messages, and ends with the timers."""
        self.has_timers, self.is_continued = True, False

    def end_full_turn(self, *, leaves_work: bool) -> None:
        """Note that the node's effects were taken."""
        self.allows_shortcut = not leaves_work
