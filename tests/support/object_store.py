"""A real S3 server for tests: SeaweedFS."""

from __future__ import annotations

import contextlib
import json
import os
import secrets
import shutil
import subprocess
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from obstore.exceptions import BaseError
from obstore.store import S3Store

from support.certificates import authority, certify
from support.ports import free_ports
from support.waiting import poll

WEED = os.environ.get("QUORUMKIT_WEED") or shutil.which("weed")
needs_weed = pytest.mark.skipif(not WEED, reason="no weed (SeaweedFS) on PATH or in QUORUMKIT_WEED")

BUCKET = "backups"
WRITER, READER = "writer", "reader"
"""Ids of the store's two access keys, which have the same secret."""


@dataclass
class ObjectStore:
    endpoint: str
    secret: str
    server: subprocess.Popen[bytes]
    tls_endpoint: str
    authority: Path
    """The certificate of the private authority of `tls_endpoint`."""
    address: str = f"s3://{BUCKET}"

    @property
    def environment(self) -> dict[str, str]:
        """The variables for this store. With any of them missing, the library would look for a cloud's services."""
        return {
            "AWS_ACCESS_KEY_ID": WRITER,
            "AWS_SECRET_ACCESS_KEY": self.secret,
            "AWS_REGION": "us-east-1",
            "AWS_ENDPOINT_URL": self.endpoint,
            "AWS_ALLOW_HTTP": "true",
        }

    @property
    def client(self) -> S3Store:
        return S3Store(
            BUCKET,
            access_key_id=WRITER,
            secret_access_key=self.secret,
            region="us-east-1",
            endpoint=self.endpoint,
            client_options={"allow_http": True},
            retry_config={"max_retries": 0},
        )

    def objects(self, folder: str) -> list[str]:
        """Returns the names of all objects below a folder."""
        return sorted(each["path"].removeprefix(f"{folder}/") for each in self.client.list(folder).collect())


@contextlib.contextmanager
def running_store(home: Path, host: str = "127.0.0.1") -> Iterator[ObjectStore]:
    """Runs SeaweedFS with one bucket. Its S3 port listens on `host`, which for containers is an address of this machine
    that they reach; its other ports are on loopback."""
    home.mkdir(parents=True, exist_ok=True)
    names = [f"{part}.port{kind}" for part in ("master", "volume", "filer", "s3") for kind in ("", ".grpc")]
    names.append("s3.port.https")
    certify(authority(home / "authority"), home, "store", address=host)
    ports, secret = dict(zip(names, free_ports(len(names)), strict=True)), secrets.token_hex(16)
    identities = [
        {"name": name, "credentials": [{"accessKey": name, "secretKey": secret}], "actions": ["Read", "List", *more]}
        for name, more in ((WRITER, ["Write"]), (READER, []))
    ]
    (home / "s3.json").write_text(json.dumps({"identities": identities}))
    command = [
        *(str(WEED), "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"),
        *("-master.raftHashicorp", "-master.electionTimeout=1s", "-master.volumeSizeLimitMB=1024"),
        *("-volume.max=100", "-volume.minFreeSpace=0", "-filer.localSocket=filer.sock"),
        *("-s3", f"-s3.ip.bind={host}", "-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"),
        *("-s3.cert.file=store.pem", "-s3.key.file=store.key"),
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    environment = {"HOME": str(home), "PATH": os.defpath}
    with (
        (home / "weed.log").open("wb") as log,
        subprocess.Popen(command, cwd=home, env=environment, stdout=log, stderr=log) as server,
    ):
        store = ObjectStore(
            f"http://{host}:{ports['s3.port']}",
            secret,
            server,
            f"https://{host}:{ports['s3.port.https']}",
            home / "authority/ca.pem",
        )

        def has_bucket() -> bool:
            assert server.poll() is None, (home / "weed.log").read_text()
            with contextlib.suppress(OSError):
                url = f"http://127.0.0.1:{ports['filer.port']}/buckets/{BUCKET}/"
                urllib.request.urlopen(urllib.request.Request(url, method="POST"), timeout=30).close()
                return True
            return False

        def takes_objects() -> bool:
            with contextlib.suppress(OSError, BaseError):
                return bool(store.client.put("ready", b"yes"))
            return False

        try:
            poll(has_bucket, "SeaweedFS's bucket", timeout=120, pause=0.1)
            poll(takes_objects, "SeaweedFS's S3 port", timeout=120, pause=0.1)
            yield store
        finally:
            server.kill()
