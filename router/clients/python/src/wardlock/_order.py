"""The order in which a new connection tries the gateways, and the IP addresses of each."""

import random
from collections.abc import Iterable, Sequence

entropy = random.SystemRandom()
"""The module's own generator is the same in each process that calls `random.seed`, or that uWSGI has forked."""


class Order:
    """Spreads the clients over the gateways, and puts last what has just failed."""

    def __init__(self, addresses: Sequence[str], in_order: bool) -> None:
        self._addresses, self._in_order = addresses, in_order
        self._failures: list[tuple[str, str]] = []
        """The address and IP address of each connection that has broken since one last served a call, the latest last.

        With only the latest, a client could alternate between two gateways that are cut off from the cluster.
        """

    def addresses(self) -> list[str]:
        addresses = self._addresses if self._in_order else _shuffled(self._addresses)
        return _failed_last(addresses, (address for address, _ in self._failures))

    def hosts(self, address: str, resolved: Sequence[str]) -> list[str]:
        return _failed_last(_shuffled(resolved), (host for failed, host in self._failures if failed == address))

    def record_failure(self, address: str, host: str) -> None:
        self._failures = [failure for failure in self._failures if failure != (address, host)]
        self._failures.append((address, host))

    def forget_failures(self) -> None:
        self._failures.clear()


def _shuffled(items: Sequence[str]) -> list[str]:
    return entropy.sample(items, len(items))


def _failed_last(items: Sequence[str], failed: Iterable[str]) -> list[str]:
    ranks = {item: rank for rank, item in enumerate(failed)}
    return sorted(items, key=lambda item: ranks.get(item, -1))
