"""Draws a preview of the chart's dashboard without Grafana: its panels in their positions, with data from a Prometheus.

Usage: python3 dashboard.py PROMETHEUS_URL CLUSTER PICTURE
"""

import json
import re
import sys
import time
from pathlib import Path
from urllib.parse import urlencode
from urllib.request import urlopen

from matplotlib import pyplot, ticker

DASHBOARD = Path(__file__).resolve().parents[2] / "charts/raft-operator/files/dashboard.json"
MINUTES = 30
STEP_SECONDS = 15
COLUMNS = 24
FORMATS = {
    "bytes": lambda: ticker.EngFormatter("B"),
    "s": lambda: ticker.EngFormatter("s"),
    "percentunit": lambda: ticker.PercentFormatter(1),
}


def series(url, cluster, target):
    """Yields the legend, the minutes from now and the values of each series of a query."""
    query = target["expr"].replace("$namespace", ".*").replace("$raftcluster", cluster)
    now = int(time.time())
    start = now if target.get("instant") else now - MINUTES * 60
    request = {"query": query.replace("$__rate_interval", "1m"), "start": start, "end": now, "step": STEP_SECONDS}
    with urlopen(f"{url}/api/v1/query_range?{urlencode(request)}", timeout=30) as answer:
        results = json.load(answer)["data"]["result"]
    times = range(start, now + 1, STEP_SECONDS)
    for result in results:
        legend = target["legendFormat"]
        for label in re.findall(r"{{(\w+)}}", legend):
            legend = legend.replace("{{" + label + "}}", result["metric"].get(label, ""))
        values = dict(result["values"])
        yield legend, [(at - now) / 60 for at in times], [float(values.get(at, "nan")) for at in times]


def draw(axes, panel, lines):
    """Draws a panel with its series."""
    axes.set_title(panel["title"], loc="left", weight="bold", size=8)
    if panel["type"] == "stat" or not lines:
        text = ", ".join(legend or f"{values[-1]:,.0f}" for legend, _, values in lines)
        axes.text(0.5, 0.5, text or "No data", ha="center", va="center", size=16, color="C0" if text else "gray")
        axes.set(xticks=[], yticks=[])
        return
    if panel["type"] == "state-timeline":
        for row, (_, minutes, values) in enumerate(lines):
            axes.fill_between(minutes, row - 0.4, row + 0.4, where=[value == 1 for value in values])
        axes.set_yticks(range(len(lines)), [legend for legend, _, _ in lines])
    else:
        for legend, minutes, values in lines:
            axes.plot(minutes, values, label=legend, linewidth=1)
        # The upper part is for the legend.
        axes.set_ylim(0, axes.get_ylim()[1] * 1.6)
        axes.legend(loc="upper left", ncols=max(2, len(lines) // 3), fontsize=7, frameon=False)
        unit = panel["fieldConfig"]["defaults"]["unit"]
        axes.yaxis.set_major_formatter(FORMATS.get(unit, ticker.ScalarFormatter)())
    axes.set(xlim=(-MINUTES, 0), xticks=range(-MINUTES, 1, 10))
    axes.xaxis.set_major_formatter("{x:.0f} min")


def main(url, cluster, picture):
    """Writes the picture."""
    panels = [panel for panel in json.loads(DASHBOARD.read_text())["panels"] if panel["type"] != "row"]
    rows = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in panels)
    pyplot.rc("font", size=8)
    figure = pyplot.figure(figsize=(12, rows * 0.22))
    for panel in panels:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        position = ((x + 1.2) / COLUMNS, 1 - (y + height - 1) / rows, (width - 1.7) / COLUMNS, (height - 2.2) / rows)
        lines = [line for target in panel["targets"] for line in series(url, cluster, target)]
        draw(figure.add_axes(position), panel, lines)
    figure.savefig(picture, dpi=100)


if __name__ == "__main__":
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    main(*sys.argv[1:])
