"""The table of stored forms that the last release cannot read. They wait for `zkv upgrade finish` (rule 28).

Until that command, each process can return to the last release. The shard map has the *finished protocol*, which is 0
while it is unknown. Code that stores something new declares a form here, and passes it that number:

    version = 4 if BACKUPS.is_allowed(finished_in(client.shard_map())) else 3

Where no old form serves, `require` refuses. Clients of the last release still work after the finish, so each new form
must be one that they refuse, and never misread. A new setting of the cluster states its protocol in `Setting.since`.

A test fails once `features.OLDEST_PROTOCOL` reaches `since`. The form's entry and the writer of its old form are then
deleted. The reader of the old form stays.
"""

from typing import Final, NamedTuple

from zkv.errors import NotPossible

FINISH_ADVICE: Final = "upgrade all processes, and run `zkv upgrade finish`"


class NewForm(NamedTuple):
    """`since` is the first protocol that can read the form. `text` names it in messages."""

    since: int
    text: str

    def is_allowed(self, finished: int) -> bool:
        """Whether a cluster with this finished protocol may store the form."""
        return finished >= self.since

    def require(self, finished: int) -> None:
        """Raise NotPossible unless a cluster with this finished protocol may store the form."""
        if not self.is_allowed(finished):
            what = f"{self.text} must wait until the upgrade to protocol {self.since} is finished"
            raise NotPossible(what, advice=FINISH_ADVICE, effect="none")


# The number in `identity.json` makes the last release refuse a directory. See `storage.data_dir`.
DATA_DIRECTORIES: Final = NewForm(11, "data format 11")

# A backup has raw rows, so it can have each other new form. The last release refuses this version. See `backup.format`.
BACKUPS: Final = NewForm(11, "backups of version 4")

# The last release refuses the file that lists the parts, and does not count it as a backup. See `backup.parts`.
BACKUP_PARTS: Final = NewForm(11, "backups in parts")

# The last release cannot decode such a row, job or result. See `client.codecs.noted_values`.
NOTED_VALUES: Final = NewForm(11, "values with notes")

# The last release refuses to write under such an index, and searches without it. See `index_library_versions`.
SEARCH_WORDS: Final = NewForm(11, "text indexes with the words of `search`")

# The last release cannot decode a map or a log with a role. See `shard.roles`.
ROLES: Final = NewForm(11, "the role of a standby")

# The last release cannot apply a log entry with such a block. See `shard.compressed_blocks` and `PutNewBlock`.
NEW_BLOCKS: Final = NewForm(11, "compressed or conditional blocks in restores")

# The last release takes such a grant for no right. See `access.tenant_rights`.
TENANT_RIGHTS: Final = NewForm(11, "rights on one tenant")

# The last release refuses to claim from such a queue, and cannot resume it. See `formats.queues.PLAIN_PAUSE`.
PLAIN_PAUSES: Final = NewForm(11, "pauses of plain queues")

NEW_FORMS: Final = (
    TENANT_RIGHTS,
    ROLES,
    DATA_DIRECTORIES,
    BACKUPS,
    BACKUP_PARTS,
    NEW_BLOCKS,
    PLAIN_PAUSES,
    NOTED_VALUES,
    SEARCH_WORDS,
)
