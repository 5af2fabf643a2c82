"""Draws docs/img/speed.svg, from the medians of the scenario `durable`."""

import importlib
import io

from results import Results
from table import ms, number

TITLE = "How fast a free lock is acquired and released"
OURS, OTHERS, AXIS = "#2558d4", "#868d99", "#c9cdd4"
FONTS = ["system-ui", "Segoe UI", "Roboto", "Helvetica Neue", "Arial", "DejaVu Sans"]
# The colours and fonts of the other pictures in docs/img.
STYLE = f"""
svg {{ background: #f7f8f9; border-radius: 12px }}
text {{ fill: #1a1d23 }}
@media (prefers-color-scheme: dark) {{
  svg {{ background: #15181d }}
  text {{ fill: #e6e8ec }}
  [style*="{OURS}"] {{ fill: #8fb2ff !important }}
  [style*="stroke: {AXIS}"] {{ stroke: #434a56 !important }}
}}
"""
# Under each heading, the labels of redlockd and of the systems beside it.
GROUPS = {
    "Each change is synced to disk": {"durable": "redlockd, three gateways and nodes", "ZooKeeper": "ZooKeeper, three servers", "etcd": "etcd, three members"},
    "In memory": {"memory": "redlockd, three gateways and nodes", "Postgres": "Postgres advisory locks, one server"},
}


def draw(results: Results) -> str:
    # Imported late, because bench/run installs it first.
    importlib.import_module("matplotlib").use("svg")
    pyplot = importlib.import_module("matplotlib.pyplot")
    pyplot.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "speed", "font.sans-serif": FONTS, "font.size": 13})
    # At 72 dots per inch, the picture is 720 pixels wide.
    figure, (rate, latency) = pyplot.subplots(1, 2, figsize=(10, 5), sharey=True)
    figure.subplots_adjust(left=0.42, right=0.97, top=0.72, bottom=0.12, wspace=0.1)
    figure.text(0.03, 0.9, TITLE, size=19, weight="bold")
    figure.text(0.03, 0.05, f"{results.caption()} {results.hardware()}", size=11)
    for axes, title, hint in [(rate, "Locks per second", "64 callers; more is better"), (latency, "Time to acquire", "1 caller; less is better")]:
        axes.text(0, 1.1, title, size=15, weight="bold", transform=axes.transAxes)
        axes.text(0, 1.005, hint, size=12, transform=axes.transAxes)
        axes.axis("off")
    margin = pyplot.matplotlib.transforms.blended_transform_factory(figure.transFigure, rate.transData)
    line = 0.0
    for heading, labels in GROUPS.items():
        rate.text(0.03, line, heading, size=14, weight="bold", va="center", transform=margin)
        places = [line + 1 + index for index in range(len(labels))]
        for place, label in zip(places, labels.values()):
            rate.text(0.03, place, label, va="center", transform=margin)
        rates = [results.median("durable 64", system, "per_second") for system in labels]
        times = [results.median("durable 1", system, "p50_us") for system in labels]
        for axes, values, texts in [(rate, rates, [number(value) for value in rates]), (latency, times, [ms(value) for value in times])]:
            axes.bar_label(axes.barh(places, values, color=[OURS] + [OTHERS] * (len(labels) - 1), height=0.62), texts, padding=5)
            axes.vlines(0, places[0] - 0.5, places[-1] + 0.5, color=AXIS, linewidth=1, clip_on=False)
        line = places[-1] + 1.4
    rate.set_ylim(line - 0.9, -0.9)
    for axes in (rate, latency):
        axes.set_xlim(0, axes.get_xlim()[1] * 1.35)  # room for the labels
    picture = io.StringIO()
    figure.savefig(picture, format="svg", transparent=True, metadata={"Title": TITLE, "Date": None})
    # Pixels instead of points, as in the other pictures.
    return picture.getvalue().replace("</style>", STYLE + "</style>", 1).replace('pt"', '"')
