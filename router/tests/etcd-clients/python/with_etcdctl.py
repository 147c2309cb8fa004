"""Uses `etcdctl lock` or `etcdctl elect`. The protocol is described in ../lockers.py."""

import os
import select
import subprocess
import sys

PATIENCE = 90
WAITS = {"lock": 1, "wait": PATIENCE}
# The command under the lock runs until a pipe is closed. etcdctl does not pass its standard input on.
GUARDED = ["bash", "-c", "echo $ETCD_LOCK_KEY token=$ETCD_LOCK_REV; exec cat <&$0"]


class Failure(Exception):
    pass


class Etcdctl:
    def __init__(self, *words: str, guards: bool = False) -> None:
        # The harness kills this program, and no holder must outlive it.
        command = ["setpriv", "--pdeathsig=KILL", "etcdctl", f"--dial-timeout={PATIENCE}s"]
        command += [f"--command-timeout={PATIENCE}s", f"--endpoints=localhost:{sys.argv[2]}"]
        if token := os.environ.get("LOCKER_TOKEN"):
            command += [f"--user=ci:{token}", f"--cacert={os.environ['LOCKER_CA']}"]
        reader, self.writer = os.pipe()
        command += [*words, "--", *GUARDED, str(reader)] if guards else words
        self.child = subprocess.Popen(command, 0, stdout=subprocess.PIPE, stderr=subprocess.PIPE, pass_fds=[reader])
        os.close(reader)

    def line(self, wait: float = PATIENCE) -> str:
        assert self.child.stdout
        if select.select([self.child.stdout], [], [], wait)[0] and (line := self.child.stdout.readline()):
            return line.decode().strip()
        self.stop()
        raise Failure("no output")

    def stop(self) -> None:
        self.child.terminate()
        self.finish()

    def finish(self) -> bytes:
        os.close(self.writer)
        output, errors = self.child.communicate(timeout=PATIENCE)
        if self.child.returncode != 0:
            raise Failure(errors.decode())
        return output


def main(elects: bool) -> None:
    held: dict[str, tuple[Etcdctl, str]] = {}
    for line in sys.stdin:
        verb, name, millis = line.split()
        fences: list[str] = []
        try:
            if verb in WAITS:
                words = ["elect", name, millis] if elects else ["lock", f"--ttl={int(millis) // 1000}", name]
                holder = Etcdctl(*words, guards=not elects)
                key, *fences = holder.line(WAITS[verb]).split()
                held[name] = holder, key
            elif verb == "extend":
                holder, key = held[name]
                Etcdctl("lease", "keep-alive", "--once", key.rpartition("/")[2]).finish()
                if not Etcdctl("get", key).finish() or holder.child.poll() is not None:
                    raise Failure("the key or its holder is gone")
            elif verb == "unlock":
                held.pop(name)[0].stop()
            elif verb == "observe":
                observer = Etcdctl("elect", "--listen", name)
                while observer.line() != millis:
                    pass
                observer.stop()
            else:
                Etcdctl("put", name, "value").finish()
            print("yes", *fences, flush=True)
        except Failure as error:
            print("no", repr(str(error)), flush=True)


if __name__ == "__main__":
    main(sys.argv[1] == "election")
