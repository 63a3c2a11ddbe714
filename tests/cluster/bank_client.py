"""`python bank_client.py CODE ADDRESS SEED` moves money and a token, with the package `zkv` in the directory CODE.

For each line of its input, it runs a round of transactions, and prints "done".
It fails if any attempt has seen a wrong total, or the token in both places or in neither.
"""

import sys
from random import Random

ACCOUNTS, MONEY, TRANSFERS = 3, 100, 15


def main(code: str, address: str, seed: str) -> None:
    sys.path.insert(0, code)
    import zkv

    assert zkv.__file__.startswith(code)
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

    with zkv.connect(address, timeout_s=60) as client:
        for _ in sys.stdin:
            for function in (transfer, audit) * TRANSFERS:
                client.documents("bank").transact(function, timeout_s=60)
            assert seen == {(ACCOUNTS * MONEY, 1)}, seen
            sys.stdout.write("done\n")
            sys.stdout.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
