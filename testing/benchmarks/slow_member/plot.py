"""Draws write latency through each fault as an SVG, with one panel per fault and one line per system."""

import math

from systems import TIMEOUT_SECONDS
from trial import HEALTHY_WRITES, SCENARIOS, WRITES_PER_SECOND, Result, quantile

LINES = {"cstore": ("cstore", "#0072b2"), "etcd": ("etcd", "#e69f00"), "mongodb": ("MongoDB", "#009e73")}
COLUMNS, CELL_WIDTH, CELL_HEIGHT = 2, 400, 160
WIDTH, HEIGHT = 330, 108
LATENCY_SECONDS_MIN = 0.0005


def draw(results: dict[str, dict[str, Result]], seconds: int, victim: str) -> str:
    """`results` is indexed by fault, then by system."""
    cells = [_panel(SCENARIOS[name].title, systems, seconds) for name, systems in results.items()]
    cells.append(_legend(list(next(iter(results.values()))), victim))
    width, height = COLUMNS * CELL_WIDTH, math.ceil(len(cells) / COLUMNS) * CELL_HEIGHT
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{height}" viewBox="0 0 {width} {height}"',
        ' font-family="sans-serif" font-size="11" stroke-linejoin="round"><rect width="100%" height="100%" fill="#fff"/>',
    ]
    for number, cell in enumerate(cells):
        row, column = divmod(number, COLUMNS)
        parts += [f'<g transform="translate({column * CELL_WIDTH + 54} {row * CELL_HEIGHT + 28})">', *cell, "</g>"]
    return "\n".join([*parts, "</svg>\n"])


def _panel(title: str, systems: dict[str, Result], seconds: int) -> list[str]:
    before = HEALTHY_WRITES / WRITES_PER_SECOND

    def x(time: float) -> int:
        return round(WIDTH * (time + before) / (seconds + before))

    def y(latency: float) -> int:
        shown = min(max(latency, LATENCY_SECONDS_MIN), TIMEOUT_SECONDS)
        return round(HEIGHT * math.log(TIMEOUT_SECONDS / shown, TIMEOUT_SECONDS / LATENCY_SECONDS_MIN))

    parts = [f'<text y="-9" font-weight="bold">{title}</text>', f'<path d="M{x(0)} 0H{WIDTH}V{HEIGHT}H{x(0)}" fill="#f3f3f3"/>']
    for latency, label in {0.001: "1 ms", 0.01: "10 ms", 0.1: "100 ms", TIMEOUT_SECONDS: "failed"}.items():
        parts.append(f'<path d="M0 {y(latency)}H{WIDTH}" stroke="#ddd"/>')
        parts.append(f'<text x="-5" y="{y(latency) + 4}" text-anchor="end">{label}</text>')
    for time in range(0, seconds + 1, math.ceil(seconds / 5)):
        parts.append(f'<text x="{x(time)}" y="{HEIGHT + 13}" text-anchor="middle">{time} s</text>')
    for position, (system, result) in reversed(list(enumerate(systems.items()))):
        color = LINES[system][1]
        latencies = result.healthy + result.faulty
        step = max(6, len(latencies) // 100)
        # Each system has its own ceiling, so that the lines of failed writes do not hide each other.
        points = " ".join(
            f"{x((first + step / 2) / WRITES_PER_SECOND - before)},"
            f"{max(2 * position, y(quantile(latencies[first : first + step], 0.75)))}"
            for first in range(0, len(latencies), step)
        )
        dashes = "" if result.events else ' stroke-dasharray="3"'
        parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="1.5"{dashes}/>')
        parts += [f'<path d="M{x(time)} {HEIGHT - 7}l4 7h-8" fill="{color}"/>' for time in result.leader_changes if time <= seconds]
    return parts


def _legend(systems: list[str], victim: str) -> list[str]:
    parts = [f'<text y="10" font-weight="bold">Write latency (p75) with a fault on {victim}</text>']
    for position, system in enumerate(systems):
        label, color = LINES[system]
        parts.append(f'<path d="M{90 * position} 30h20" stroke="{color}" stroke-width="3"/>')
        parts.append(f'<text x="{90 * position + 25}" y="34">{label}</text>')
    notes = [
        f"Shaded: the fault lasts. Writes fail after {TIMEOUT_SECONDS} s.",
        "Triangle: the leader changed.",
        "Dashed: the fault did not reach the system.",
    ]
    return parts + [f'<text y="{58 + 16 * line}">{note}</text>' for line, note in enumerate(notes)]
