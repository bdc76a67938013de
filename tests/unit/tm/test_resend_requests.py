"""The peers that must still resend payloads to a restored node."""

from __future__ import annotations

from pathlib import Path
from typing import cast

from quorumkit.model.tm_keys import generate_key_pair
from quorumkit.tm.enclave import Enclave
from quorumkit.tm.manager import Recovery
from quorumkit.tm.peers import Parties, Peer, PeerClient
from quorumkit.tm.store import Store
from support.waiting import until

A, B, C = "http://a:1/", "http://b:1/", "http://c:1/"


class Resends:
    """Peers that resend at once."""

    async def ask_to_resend(self, peer: Peer, key: bytes, enclave: Enclave) -> None: ...


async def test_all_peers_are_asked_again_and_a_dead_peer_until_it_is_removed(
    tmp_path: Path,
) -> None:
    enclave, store = Enclave([generate_key_pair()]), Store(tmp_path / "payloads.sqlite")
    asked = tmp_path / "recover"
    for url in (B, C):
        await store.mark_recovered_from(url)  # before the backup
    parties = Parties(A, enclave.keys, [B, C], {})
    recovery = Recovery(enclave, store, parties, cast("PeerClient", Resends()))
    await recovery.begin()
    assert store.recovered_from(B)
    asked.touch()
    await recovery.begin()
    assert asked.read_text() == f"{B}, {C}"
    recovery.recover_from(parties.peers[B])
    await until(lambda: asked.read_text() == C)
    parties.relist([B], {})
    recovery.tell()
    assert not asked.exists()
    await store.close()
