"""Print the programs whose results differ between two commits. The exit status is 1 if there are any."""

import argparse
import sys
import tempfile
from pathlib import Path

from tests.cluster.released_cluster import ROOT, extract_release
from tests.released.programs.comparison import compare, entry_text
from tests.released.programs.runner import select


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.released.programs", description=__doc__)
    parser.add_argument("old", help="the commit that also writes the data")
    parser.add_argument("new", nargs="?", help="another commit; by default the working tree")
    parser.add_argument("--only", metavar="NAME,...", help="these programs, or those of these files or folders")
    options = parser.parse_args()
    try:
        names = select(*options.only.split(",")) if options.only else select()
    except ValueError as error:
        parser.error(str(error))
    with tempfile.TemporaryDirectory(prefix="zkv-programs-") as temporary:
        directory = Path(temporary).resolve()
        old = extract_release(options.old, directory / "old-code")
        new = extract_release(options.new, directory / "new-code") if options.new else ROOT
        comparisons = compare(old, new, names, directory)
    entries = [entry_text(name, one) for name, one in comparisons.items() if one.differs]
    sys.stdout.write("\n".join([*entries, f"# {len(entries)} of {len(names)} programs differ.\n"]))
    return 1 if entries else 0


if __name__ == "__main__":
    sys.exit(main())
