"""A program that takes locks with a library.

It gets the server's port as its last argument. It reads lines `lock|extend|unlock KEY MILLISECONDS`, calls its library
once for each, and prints `yes`, or `no` and a reason. The `yes` for a lock may be followed by words `KIND=NUMBER` with
the numbers that the library offers for fencing. Those of one kind must rise with each holder of the key.
"""

import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack


class Locker:
    # Only the programs of one family exclude each other.
    family = "lock"
    # The lease of a lock that is kept through a fault. It can be short if the library renews it by itself.
    kept_millis = 600_000

    def __init__(self, stack: ExitStack, name: str, command: list[str]) -> None:
        self.name, self.answer = name, ""
        self.child = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(self.child.wait)
        stack.callback(self.child.kill)

    def call(self, verb: str, key: str, millis: int = 60_000) -> bool:
        assert self.child.stdin and self.child.stdout
        print(verb, key, millis, file=self.child.stdin, flush=True)
        self.answer = self.child.stdout.readline().strip()
        assert self.answer.startswith(("yes", "no")), f"{self.name} has ended, or printed {self.answer!r}"
        return self.answer.startswith("yes")

    def fences(self) -> dict[str, int]:
        """The numbers of the last `yes`."""
        return {kind: int(number) for kind, number in (word.split("=") for word in self.answer.split()[1:])}

    def warm_up(self, prefix: str) -> None:
        """Starting takes so much CPU that commands may time out meanwhile, so the results do not count."""
        for verb in ("lock", "unlock"):
            self.call(verb, f"{prefix}warm-up-{self.child.pid}")

    def expect(self, done: bool, verb: str, key: str) -> None:
        assert self.call(verb, key) == done, f"{self.name}: {verb} {key}: {self.answer}"


def start_all(stack: ExitStack, commands: dict[str, list[str]], port: int, prefix: str) -> list[Locker]:
    lockers = [Locker(stack, name, [*command, str(port)]) for name, command in commands.items()]
    with ThreadPoolExecutor(len(lockers)) as pool:
        list(pool.map(lambda locker: locker.warm_up(prefix), lockers))
    return lockers
