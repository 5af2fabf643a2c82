#!/usr/bin/env python3
"""Inventory: twenty buyers want one of five articles, and five are sold.

Each buyer checks the stock and takes an article under the lock of the article. A single statement in a database needs no lock:
`UPDATE stock SET n = n - 1 WHERE n > 0`. The lock helps if a sale takes several steps in several systems.

Needs the client: pip install ./clients/python
Prints: 5 sold, 0 left
"""
import sys
import threading
import time

import redlockd

locks = redlockd.Client(sys.argv[1] if len(sys.argv) > 1 else None)
stock, sold = {"left": 5}, []


def buy(buyer):
    with locks.lock("examples/articles/4711", wait=30, owner=f"buyer-{buyer}"):
        left = stock["left"]
        if left > 0:
            time.sleep(0.05)  # The buyer pays.
            sold.append(buyer)
            stock["left"] = left - 1


buyers = [threading.Thread(target=buy, args=(buyer,)) for buyer in range(20)]
for thread in buyers:
    thread.start()
for thread in buyers:
    thread.join()
print(f"{len(sold)} sold, {stock['left']} left")
