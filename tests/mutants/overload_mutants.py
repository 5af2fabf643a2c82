"""The rules that end an overload, each broken in one place."""

from mutants import Mutant
from progress_mutants import OUTWAIT

BUDGET = "src/limits/close_budget.rs"
HANDSHAKES = "src/server/handshakes.rs"

OVERLOAD_MUTANTS = [
    Mutant("overload: handshakes run back to back", HANDSHAKES, "yield_now().await;", ""),
    Mutant("overload: the newest handshakes starve the others", HANDSHAKES, "!self.is_turn_of_newest &&", ""),
    Mutant("overload: closing connections has no budget", BUDGET, "self.full_at = full_at;", ""),
    Mutant("overload: old connections wait for the budget", BUDGET, "served < self.outage_began", "false"),
    Mutant("overload: a gateway closes connections that clients want to keep", "src/limits/keep_alive.rs", "self.is_kept.store(is_kept, Ordering::Relaxed);", ""),
    Mutant("overload: all callers together have no limit", "src/service/permits/shared.rs", "acquire_many(weight)", "acquire_many(0)"),
    Mutant("overload: a reader sleeps with its permit", OUTWAIT, "self.permit.give_back(); while", "while"),
    Mutant("overload: a reader keeps its permit after a forecast", OUTWAIT, "self.permit.give_back(); if forecast", "if forecast"),
    Mutant("overload: long polls keep waiters out", "src/service/access.rs", "self.long_polls.displace_oldest();", ""),
]
