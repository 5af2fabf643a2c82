#!/usr/bin/env python3
"""Finance: a balance is read, changed and written back, protected by a fencing token.

Four clerks make forty deposits under the lock of the account. Each stores its fencing token in the table before it reads the balance.
Then a clerk loses its lock while it calculates, and another clerk makes a deposit. The table refuses the late write of the first clerk,
because the token of the other one is in the table by then. No lock service can prevent a late write by itself. For real money, also
keep a ledger of entries instead of one balance.

Prints: balance 140, the late write was refused
"""
import json
import sqlite3
import sys
import tempfile
import threading
import urllib.request

GATEWAY = sys.argv[1] if len(sys.argv) > 1 else "http://127.0.0.1:8080"
LOCK = f"{GATEWAY}/locks/examples/accounts/checking"
PATH = tempfile.NamedTemporaryFile(suffix=".db")


def ask(method, url, **headers):
    with urllib.request.urlopen(urllib.request.Request(url, method=method, headers=headers)) as answer:
        return json.load(answer)


def acquire(clerk):
    return ask("POST", f"{LOCK}?ttl=10s&wait=30s&owner={clerk}")


def release(grant):
    ask("DELETE", LOCK, **{"Lease-Id": grant["lease_id"]})


def balance(database):
    return database.execute("SELECT balance FROM account").fetchone()[0]


def begin(database, token):
    """Stores the fencing token, so that no earlier holder of the lock can write any more. Returns the balance."""
    with database:
        changed = database.execute("UPDATE account SET fence = ? WHERE fence <= ?", (token, token)).rowcount
    assert changed == 1, "a later holder was here"
    return balance(database)


def write(database, new_balance, token):
    """Returns whether the table accepted the write. It refuses one if a later holder has stored its token."""
    with database:
        statement = "UPDATE account SET balance = ? WHERE fence = ?"
        return database.execute(statement, (new_balance, token)).rowcount == 1


def deposit_ten_times(clerk):
    database = sqlite3.connect(PATH.name, timeout=30)
    for _ in range(10):
        grant = acquire(clerk)
        token = grant["fencing_token"]
        assert write(database, begin(database, token) + 1, token)
        release(grant)


with sqlite3.connect(PATH.name) as database:
    database.execute("CREATE TABLE account (balance INTEGER, fence INTEGER)")
    database.execute("INSERT INTO account VALUES (0, 0)")
clerks = [threading.Thread(target=deposit_ten_times, args=(f"clerk-{clerk}",)) for clerk in range(4)]
for thread in clerks:
    thread.start()
for thread in clerks:
    thread.join()
assert balance(database) == 40, balance(database)

slow = acquire("slow-clerk")
late = begin(database, slow["fencing_token"]) + 1000
ask("DELETE", f"{LOCK}?force=true&fencing_token={slow['fencing_token']}&reason=slow-clerk+does+not+answer")
quick = acquire("quick-clerk")
deposit = begin(database, quick["fencing_token"]) + 100
assert not write(database, late, slow["fencing_token"]), "a late write was accepted"
assert write(database, deposit, quick["fencing_token"])
release(quick)
print(f"balance {balance(database)}, the late write was refused")
