"""The parts of `loadtest/figures`, `loadtest/ratios` and `loadtest/count-calls`."""
