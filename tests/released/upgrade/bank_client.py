"""A program that moves money and a token. Its argument is a seed.

It prints the release of its library. For each line of its input, it then runs a transfer and an audit, and prints
"done". It fails if any attempt has seen a wrong total, or the token in both places or in neither.
"""

import os
import sys
from random import Random

import zkv

ACCOUNTS, MONEY = 3, 100


def say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def main(seed: str) -> None:
    rng, seen = Random(seed), set()

    def audit(bank: zkv.Database) -> None:
        tokens = bank.left.count_documents({"name": "token"})
        money = sum(bank.accounts.find_one({"_id": number})["money"] for number in range(ACCOUNTS))
        seen.add((money, tokens + (bank.right.find_one({"_id": 1}) is not None)))

    def transfer(bank: zkv.Database) -> None:
        for number, amount in zip(rng.sample(range(ACCOUNTS), 2), (-1, 1), strict=True):
            bank.accounts.update_one({"_id": number}, {"$inc": {"money": amount, "writes": 1}})
        source, target = (bank.left, bank.right) if bank.left.find_one({"_id": 1}) else (bank.right, bank.left)
        target.insert_one(source.find_one_and_delete({"_id": 1}))
        audit(bank)

    with zkv.connect(os.environ["ZKV_ADDRESS"], timeout_s=60) as client:
        say(zkv.__version__)
        for _ in sys.stdin:
            for function in (transfer, audit):
                client.documents("bank").transact(function, timeout_s=60)
            assert seen == {(ACCOUNTS * MONEY, 1)}, seen
            say("done")


if __name__ == "__main__":
    main(*sys.argv[1:])
