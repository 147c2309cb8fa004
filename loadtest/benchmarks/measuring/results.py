"""Keeps the figures of all rounds, and formats their medians."""

import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterable

# The figures of one measurement, by their names. `None` is unknown.
Figures = dict[str, float | None]


class Results:
    """The measurements so far."""

    def __init__(self) -> None:
        self.began = time.monotonic()
        # The number of the current round; 0 before the first.
        self.round = 0
        self.failed: list[str] = []
        # By measurement, figure and round.
        self.values: dict[str, dict[str, dict[int, float]]] = defaultdict(lambda: defaultdict(dict))

    def seconds(self) -> float:
        return time.monotonic() - self.began

    def attempt(self, name: str, measure: Callable[[], Figures]) -> None:
        """Makes one measurement. Its failure must not cost the others."""
        try:
            figures = {key: value for key, value in measure().items() if value is not None}
        except Exception as error:
            self.failed.append(name)
            print(f"{self.seconds():4.0f} s  {name} FAILED: {type(error).__name__}: {error}", file=sys.stderr)
            return
        for key, value in figures.items():
            self.values[name][key][self.round] = value
        summary = ", ".join(f"{key} {number(value)}" for key, value in figures.items())
        print(f"{self.seconds():4.0f} s  {name}: {summary or 'no figures'}", file=sys.stderr)

    def run_rounds(self, measurements: dict[str, Callable[[], Figures]], rounds: int, minutes: float) -> None:
        """Makes all measurements in each round. Every other round runs backwards, so a steady drift favours none."""
        longest, self.round = 0.0, 0
        while measurements and self.round < rounds and (self.round == 0 or self.seconds() + longest < minutes * 60):
            self.round += 1
            print(f"round {self.round} of {rounds}", file=sys.stderr)
            began = self.seconds()
            for name in measurements if self.round % 2 else reversed(measurements):
                self.attempt(name, measurements[name])
            longest = max(longest, self.seconds() - began)

    def median(self, name: str, key: str) -> str:
        return median(self.values[name][key].values())

    def spread(self, name: str, key: str) -> str:
        return spread(self.values[name][key].values())

    def ratio(self, name: str, base: str, key: str) -> str:
        return spread(self.ratios(name, base, key).values())

    def ratios(self, name: str, base: str, key: str) -> dict[int, float]:
        """Divides within each round, because the machine's speed differs between rounds."""
        above, below = self.values[name][key], self.values[base][key]
        return {turn: value / below[turn] for turn, value in above.items() if below.get(turn)}

    def rounds(self, name: str) -> set[int]:
        """The rounds in which a measurement has succeeded."""
        return {turn for by_round in self.values[name].values() for turn in by_round}

    def unanswered(self, names: Iterable[str]) -> str:
        """Lists the measurements with operations that got no response."""
        missed = {name: sum(self.values[name]["unanswered"].values()) for name in names}
        return ", ".join(f"{count:,.0f} in `{name}`" for name, count in missed.items() if count)

    def notes(self) -> list[str]:
        """Sentences about measurements that failed, and operations that got no response."""
        unanswered = self.unanswered(self.values)
        notes = [f"Failed measurements, which are left out: {', '.join(self.failed)}."] if self.failed else []
        if unanswered:
            return [*notes, f"Operations without a response: {unanswered}."]
        return [*notes, "No operation of a round went without a response."]


def median(values: Iterable[float]) -> str:
    ordered = sorted(values)
    return number(statistics.median(ordered)) if ordered else "–"


def spread(values: Iterable[float]) -> str:
    """The median, with the lowest and the highest value in brackets."""
    ordered = sorted(values)
    return median(ordered) + (f" ({number(ordered[0])} to {number(ordered[-1])})" if len(ordered) > 1 else "")


def number(value: float) -> str:
    """Rounds to three significant digits, or to two below 1."""
    rounded = float(f"{value:.3g}" if abs(value) >= 1 else f"{value:.2g}")
    return f"{rounded:,.0f}" if rounded >= 100 else f"{rounded:g}"


def table(head: list[str], rows: list[list[str]]) -> str:
    """A table in Markdown."""
    return "".join(f"| {' | '.join(cells)} |\n" for cells in [head, ["---"] * len(head), *rows])
