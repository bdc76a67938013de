"""Companies in network namespaces of their own, around a router whose firewall passes only port 443."""

from __future__ import annotations

import contextlib
import json
import os
import struct
import subprocess
from collections import defaultdict
from pathlib import Path

import pytest

from support.required import require
from support.waiting import poll

PROXY_PORT = 3128
PASSWORD = "a-password-for-no-log"


@contextlib.contextmanager
def running(command, log: Path):
    with log.open("ab") as output, subprocess.Popen(command, stdout=output, stderr=output) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def tinyproxy(folder: Path, address: str, port: int, allowed: int, prefix=()):
    """Runs a proxy for the user `ledger`, which connects only to the allowed port."""
    require("tinyproxy")
    config, log = folder / "tinyproxy.conf", folder / "tinyproxy.out"
    config.write_text(
        f"Listen {address}\nPort {port}\nConnectPort {allowed}\nBasicAuth ledger {PASSWORD}\nTimeout 15\n"
    )
    with running([*prefix, "tinyproxy", "-d", "-c", config], log):
        poll(lambda: "Accepting connections" in log.read_text(), "the proxy", timeout=30, pause=0.1)
        yield log


class Companies(contextlib.ExitStack):
    """Each name gets a machine, `NAME.example`. Nothing leads from the namespaces to the machine of the test."""

    def __init__(self, folder: Path, names):
        super().__init__()
        require("unshare", "nsenter", "ip", "nft", "tcpdump", "haproxy", "tinyproxy")
        if os.geteuid() or subprocess.run(["unshare", "--net", "--mount", "true"], check=False).returncode:
            pytest.skip("needs root, to create network namespaces")
        self._folder, self._pids = folder, {}
        self.addresses = {name: f"10.77.{number}.2" for number, name in enumerate(names, 1)}

    def inside(self, name):
        """Returns the words before a command that is to run on a machine."""
        return ["nsenter", f"--target={self._pids[name]}", "--net", "--mount"]

    def connect(self, *, behind_proxy):
        """Creates the machines. One can only dial the machine `proxy`, and cannot resolve the others' names."""
        self._create("router")
        for name, address in self.addresses.items():
            self._create(name)
            router, hosts = f"{address[:-1]}1", self._folder / f"hosts-{name}"
            known = ["proxy"] if name == behind_proxy else self.addresses
            hosts.write_text("127.0.0.1 localhost\n" + "".join(f"{self.addresses[n]} {n}.example\n" for n in known))
            pair = f"ip link add name to-{name} type veth peer name eth0 netns {self._pids[name]}"
            self._shell("router", f"{pair}; ip address add {router}/24 dev to-{name}; ip link set dev to-{name} up")
            self._shell(name, f"ip address add {address}/24 dev eth0; ip link set dev eth0 up")
            self._shell(name, f"ip route add 10.77.0.0/16 via {router}; mount --bind {hosts} /etc/hosts")
        inner, proxy = self.addresses[behind_proxy], self.addresses["proxy"]
        rules = f"""table inet firewall {{
            counter refused {{}}
            chain forward {{
                type filter hook forward priority 0; policy drop;
                ct state established accept
                ip saddr {inner} ip daddr {proxy} tcp dport {PROXY_PORT} accept
                ip saddr != {inner} tcp dport 443 accept
                tcp flags & (syn | ack) == syn counter name refused
                meta l4proto != tcp counter name refused
            }}
        }}"""
        self._shell("router", f"echo 1 > /proc/sys/net/ipv4/ip_forward; nft '{rules}'")
        self.proxy_log = self.enter_context(tinyproxy(self._folder, proxy, PROXY_PORT, 443, self.inside("proxy")))

    def add_balancer(self, name, port):
        """Runs HAProxy on a machine's port 443. It leads the machine's name to a local port, and drops all others."""
        config = self._folder / "haproxy.cfg"
        config.write_text(
            "defaults\n mode tcp\n timeout connect 5s\n timeout client 15s\n timeout server 15s\n"
            "frontend tls\n bind :443\n tcp-request inspect-delay 5s\n"
            " tcp-request content accept if { req.ssl_hello_type 1 }\n"
            f" use_backend ledger if {{ req.ssl_sni -i {name}.example }}\n"
            f"backend ledger\n server node 127.0.0.1:{port}\n"
        )
        self.enter_context(running([*self.inside(name), "haproxy", "-db", "-f", config], self._folder / "haproxy.out"))

    def capture(self):
        """Records all that passes between companies, and returns the file."""
        file, log = self._folder / "capture.pcap", self._folder / "tcpdump.out"
        options = f"-i any -y LINUX_SLL -B 65536 -U -Z root -w {file} -Q in ip and not port {PROXY_PORT}"
        self.enter_context(running([*self.inside("router"), "tcpdump", *options.split()], log))
        poll(lambda: "listening on" in log.read_text(), "the capture", timeout=30, pause=0.1)
        return file

    @property
    def refused(self):
        """The number of attempts that the firewall has dropped."""
        listed = json.loads(self._shell("router", "nft --json list counter inet firewall refused"))
        return listed["nftables"][-1]["counter"]["packets"]

    def _create(self, name):
        command = ["unshare", "--net", "--mount", "sh", "-c", "ip link set dev lo up && echo ready && exec cat"]
        holder = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout.readline() == b"ready\n"  # only now does its pid lead into the new namespaces
        self._pids[name] = holder.pid

    def _shell(self, name, script):
        return subprocess.check_output([*self.inside(name), "sh", "-ec", script], text=True)


def streams_in(capture: Path):
    """Returns the bytes of each direction of each connection. All packets must be TCP, to or from port 443."""
    content, at, starts, streams = capture.read_bytes(), 24, {}, defaultdict(bytearray)
    while at + 16 <= len(content) and (end := at + 16 + struct.unpack_from("I", content, at + 8)[0]) <= len(content):
        packet, at = content[at + 32 : end], end
        tcp = packet[(packet[0] & 15) * 4 :]
        source, target, sequence = struct.unpack_from("!HHI", tcp)
        assert (packet[9], 443 in (source, target)) == (6, True), packet[:40].hex()
        way, data = (packet[12:20], source, target), tcp[(tcp[12] >> 4) * 4 :]
        if tcp[13] & 2:  # SYN
            starts[way] = sequence + 1
        elif data:
            stream, offset = streams[way, starts[way]], (sequence - starts[way]) % 2**32
            stream.extend(bytes(max(0, offset - len(stream))))
            stream[offset : offset + len(data)] = data
    return [*streams.values()]


def is_tls_1_3(stream):
    """Whether a stream is one hello that names only TLS 1.3, and then encrypted records."""
    kinds, at = [], 0
    while at + 5 <= len(stream):
        kinds.append(stream[at])
        at += 5 + int.from_bytes(stream[at + 3 : at + 5])
    versions = bytes.fromhex("002b0003020304" if stream[5] == 1 else "002b00020304")  # of a client, or of a server
    return kinds[0] == 22 and {*kinds[1:]} <= {20, 23} and versions in stream[:4096]
