"""Compiles many Rust mutants into one build, where the variable TEST_MUTANT switches one of them on.

Compiling takes longer than the tests that notice a mutant. So a function begins with a mutated copy of its body for each of
its mutants. This relies on the layout of rustfmt.
"""

import re

FUNCTION = re.compile(r"^( *)(?:pub\S* )?(?:async )?fn (?P<signature>[^{;]*)\{\n(?P<body>.*?)^\1\}", re.MULTILINE | re.DOTALL)
SWITCH = """
if {
    static IS_ON: std::sync::OnceLock<bool> = std::sync::OnceLock::new();
    *IS_ON.get_or_init(|| std::env::var("TEST_MUTANT").is_ok_and(|number| number == "%d"))
} { return { %s }; }
"""


def add_switches(source: str, changes: dict[int, tuple[re.Match[str], str]]) -> tuple[str, set[int]]:
    """Returns the source with switches, and the numbers of the mutants that got one.

    `changes` has the place and the replacement for each mutant's number. A change outside a function gets no switch. Nor does
    one in a function that returns `impl Trait`, whose two bodies would have different types.
    """
    switched = set()
    result = source
    for function in reversed(list(FUNCTION.finditer(source))):
        if "impl " in function["signature"].partition("->")[2]:
            continue
        start, end = function.span("body")
        for number, (place, new) in changes.items():
            if start <= place.start() and place.end() <= end:
                body = source[start : place.start()] + new + source[place.end() : end]
                result = result[:start] + SWITCH % (number, body) + result[start:]
                switched.add(number)
    return result, switched
