"""Lost files in the databases of real clients."""

from __future__ import annotations

import tarfile

import pytest

from quorumkit.util.manifests import _files_in, database_damage
from support.earlier import kept


@pytest.mark.parametrize("network", ["private", "clique", "qbft"])
def test_each_lost_table_manifest_and_log_is_found(tmp_path, network):
    with tarfile.open(kept(f"{network}.tar.xz")) as archive:
        for member in archive:
            if member.isfile() and "/node1/" in member.name:
                (tmp_path / member.name).parent.mkdir(parents=True, exist_ok=True)
                (tmp_path / member.name).write_bytes(archive.extractfile(member).read())
    found = set()
    for folder in [*tmp_path.rglob("geth/chaindata"), *tmp_path.rglob("*.db")]:
        assert database_damage(folder, max_size=1 << 20) is None
        manifest, tables = max(folder.glob("MANIFEST-*")), [*folder.glob("*.sst"), *folder.glob("*.ldb")]
        assert _files_in(manifest)[0] == {int(table.stem): table.stat().st_size for table in tables}
        for path in (manifest, *tables, *folder.glob("CURRENT")):
            content = path.read_bytes()
            path.write_bytes(b"")
            found.add(database_damage(folder, max_size=1 << 20))
            path.unlink()
            found.add(database_damage(folder, max_size=1 << 20))
            path.write_bytes(content)
        for meta in folder.glob("ancient/*/*.meta"):
            meta.write_bytes((content := meta.read_bytes())[:1] + bytes(2) + content[3:])
            found.add(database_damage(folder, max_size=1 << 20))
            meta.write_bytes(content)
        for path in [*folder.glob("marker.*"), *folder.glob("ancient/*/bodies.*c???")]:
            path.unlink()
            found.add(database_damage(folder, max_size=1 << 20))
            path.touch()
        manifest.write_bytes(manifest.read_bytes() + b"\x01\x02\x03\x04\x50\x00\x01\x02")
        assert database_damage(folder, max_size=1 << 20) is None, "a crash leaves half a record"
        for log in folder.glob("*.log"):
            log.unlink()
        found.add(database_damage(folder, max_size=1 << 20))
    assert found
    assert None not in found
