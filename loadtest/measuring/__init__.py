"""The parts of `loadtest/figures` and `loadtest/ratios`."""
