#!/usr/bin/env python3
"""Games: two players, each connected to two servers, move on one board, and never out of turn.

Each move reads and changes the board under the lock of the match. If a player takes longer than its lease, the other one may have
moved. The board remembers the fencing token of the last move and refuses an older one.

Needs the client: pip install ./clients/python
Prints: 20 moves, in turn
"""
import sys
import threading
import time

import redlockd

locks = redlockd.Client(sys.argv[1] if len(sys.argv) > 1 else None)
MOVES = 20
board = {"moves": [], "token": 0}


def move(player, token):
    """Returns whether the board accepted the move."""
    is_its_turn = not board["moves"] or board["moves"][-1] != player
    time.sleep(0.01)  # The server checks the rules.
    if not is_its_turn or token < board["token"]:
        return False
    board["moves"].append(player)
    board["token"] = token
    return True


def play(player):
    is_over = False
    while not is_over:
        with locks.lock("examples/matches/7", wait=30, owner=player) as lease:
            is_over = len(board["moves"]) >= MOVES
            if not is_over:
                move(player, lease.token)


players = [threading.Thread(target=play, args=(player,)) for player in ("white", "black") * 2]
for thread in players:
    thread.start()
for thread in players:
    thread.join()
assert all(one != other for one, other in zip(board["moves"], board["moves"][1:])), board
print(f"{len(board['moves'])} moves, in turn")
