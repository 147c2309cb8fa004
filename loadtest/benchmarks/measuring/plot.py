"""Draws the pictures of FIGURES.md as SVG."""

import math
import statistics
from html import escape

from .results import spread

WIDTH, HEIGHT = 800, 280
LEFT, RIGHT, TOP, BOTTOM = 55, 780, 40, 240
# The Okabe-Ito colors, which color-blind readers can tell apart.
COLORS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00")


def p99_plot(lines: dict[str, list[float | None]]) -> str:
    """Draws named series of milliseconds on a logarithmic axis. A second without an answer is at the top."""
    known = [value for values in lines.values() for value in values if value]
    low, high = math.floor(math.log10(min(known))), math.floor(math.log10(max(known))) + 1
    seconds = max(map(len, lines.values()))

    def x(second: float) -> float:
        return round(LEFT + (RIGHT - LEFT) * second / seconds, 1)

    def y(ms: float | None) -> float:
        return round(BOTTOM - (BOTTOM - TOP) * (math.log10(ms) - low) / (high - low), 1) if ms else TOP

    parts = [text(LEFT, 22, "p99 of each second, ms", "start")]
    for ms in [*(step * 10.0**power for power in range(low, high) for step in (1, 2, 5)), 10.0**high]:
        parts += [f'<path d="M{LEFT} {y(ms)}H{RIGHT}" stroke="#ddd"/>', text(LEFT - 8, y(ms) + 4, f"{ms:,g}", "end")]
    for second in range(0, seconds + 1, math.ceil(seconds / 10)):
        parts.append(text(x(second), BOTTOM + 22, f"{second} s", "middle"))
    for index, (name, values) in enumerate(lines.items()):
        color = COLORS[index % len(COLORS)]
        points = " ".join(f"{x(second + 0.5)},{y(value)}" for second, value in enumerate(values))
        parts.append(f'<polyline points="{points}" fill="none" stroke="{color}" stroke-width="1.3"/>')
        parts.append(text(RIGHT - 75 * (len(lines) - 1 - index), 22, name, "end", color))
    return svg(parts)


def bar_plot(title: str, groups: dict[str, dict[str, list[float]]]) -> str:
    """Draws a bar for the median of each system in each group, and a line for its range."""
    left, longest = 190, 410
    scale = longest / max(max(values) for bars in groups.values() for values in bars.values())
    parts = [text(20, 22, title, "start")]
    for row, (group, bars) in enumerate(groups.items()):
        top = TOP + 20 + row * (HEIGHT - TOP) // len(groups)
        parts.append(text(20, top + 4, group, "start"))
        for index, (system, values) in enumerate(bars.items()):
            y = top + 26 * index
            low, middle, high = (round(left + scale * pick(values), 1) for pick in (min, statistics.median, max))
            parts.append(f'<path d="M{left} {y}H{middle}" stroke="{COLORS[index]}" stroke-width="22"/>')
            parts.append(f'<path d="M{low} {y - 4}v8m0 -4H{high}m0 -4v8" stroke="black" fill="none"/>')
            parts += [text(left - 8, y + 4, system, "end"), text(high + 8, y + 4, spread(values), "start")]
    return svg(parts)


def text(left: float, top: float, words: str, anchor: str, color: str = "#333") -> str:
    return f'<text x="{left}" y="{top:.1f}" text-anchor="{anchor}" fill="{color}">{escape(words)}</text>'


def svg(parts: list[str]) -> str:
    size = f'width="{WIDTH}" height="{HEIGHT}" viewBox="0 0 {WIDTH} {HEIGHT}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="13">'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])
