"""Several processes can use one token of SoftHSM, as a command and a node do."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from support.key_services import needs_softhsm, softhsm_token

LOGINS = """
import os, time, pkcs11
from quorumkit.util.key_services.tokens import Token
for _ in range(100):
    Token.at("pkcs11:token=nodes;object=quorumkit").wrap(bytes(32), os.environ)
    pkcs11.lib(os.environ["QUORUMKIT_PKCS11_MODULE"]).finalize()  # the next login is like that of a new command
    time.sleep(0.01)
"""


@needs_softhsm
@pytest.mark.costly
def test_logins_of_several_processes_all_succeed(tmp_path):
    environment = os.environ | softhsm_token(tmp_path)

    def log_in(_):
        return subprocess.run([sys.executable, "-c", LOGINS], env=environment, check=False).returncode

    with ThreadPoolExecutor(3) as threads:
        assert [*threads.map(log_in, range(3))] == [0, 0, 0]
