"""Backs up to an S3 server, deletes everything, and restores as the manual says."""

import json
import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import mkdtemp

from cluster import Cluster
from network import HOST, URL_HOST
from rollouts import install
from shell import expect, run, start, until


def restore_from_s3(k: Cluster) -> None:
    install(k)
    key, value = k.dir / "s3-backup.key", secrets.token_hex()
    run("age-keygen", "-o", key)
    backup = {
        "enabled": True,
        # The step starts the job itself.
        "schedule": "0 0 29 2 *",
        "recipients": [run("age-keygen", "-y", key).strip()],
        "upload": "rclone rcat s3:backups/{name}",
        "tool": {"image": "rclone/rclone"},
        "envSecret": "s3",
    }
    with _s3_server(k) as remote:
        env = dict(os.environ) | remote
        create_secret = ("create", "secret", "generic", "s3", *(f"--from-literal={n}={v}" for n, v in remote.items()))
        until("the S3 server runs", lambda: run("rclone", "mkdir", "s3:backups", env=env) == "")
        k.kubectl(*create_secret)
        k.upgrade({"backup": backup})
        k.settle()
        k.wardlock("config", "set", "greeting", value)
        k.kubectl("create", "job", "first-backup", "--from=cronjob/wardlock-backup")
        k.kubectl("wait", "--for=condition=Complete", "job/first-backup", "--timeout=3m")
        [name] = run("rclone", "lsf", "s3:backups", env=env).split()
        expect(run("rclone", "cat", "--head=14", f"s3:backups/{name}", env=env) == "age-encryption", "it is encrypted")

        # These fencing tokens are newer than the backup.
        tokens = k.stop_load()
        k.helm("uninstall", "wardlock")
        until("all nodes stop, long before their grace period ends", lambda: not k.nodes())
        k.reset()

        k.kubectl(*create_secret)
        k.kubectl("create", "secret", "generic", "backup-key", f"--from-file=identity={key}")
        source = {"download": f"rclone cat s3:backups/{name}", "identitySecret": "backup-key"}
        restore = {"enabled": True, "stoppedAt": "now", **source}
        k.upgrade({"backup": backup, "restore": restore}, "--wait", "--wait-for-jobs")
    k.upgrade({"backup": backup}, "--wait")
    k.settle()
    expect(k.wardlock("config", "get", "greeting").strip() == value, "the value is restored")
    k.start_load(tokens)


@contextmanager
def _s3_server(k: Cluster) -> Iterator[dict[str, str]]:
    """Yields the environment of rclone's remote `s3`."""
    secret, config = secrets.token_hex(), k.dir / "s3.json"
    user = {"name": "test", "credentials": [{"accessKey": "test", "secretKey": secret}], "actions": ["Admin"]}
    config.write_text(json.dumps({"identities": [user]}))
    options = (f"-dir={mkdtemp(dir=k.dir)}", f"-ip={HOST}", "-volume.max=32", "-master.volumeSizeLimitMB=16")
    server = start("s3", "weed", "server", *options, "-master.telemetry=false", "-s3", f"-s3.config={config}")
    remote = {
        "TYPE": "s3",
        "PROVIDER": "SeaweedFS",
        "ENDPOINT": f"http://{URL_HOST}:8333",
        "ACCESS_KEY_ID": "test",
        "SECRET_ACCESS_KEY": secret,
    }
    yield {f"RCLONE_CONFIG_S3_{name}": value for name, value in remote.items()}
    server.kill()
    server.wait()
