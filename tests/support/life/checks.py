"""Compares the running members with the model. Each check holds after any step."""

from __future__ import annotations

import contextlib
import re
import time

from quorumkit.errors import RpcError
from support import cells
from support.life.operators import together
from support.networks import eventually

WITHIN = 60.0
"""Seconds within which a change must show on every node."""


def becomes(look, expected, what):
    """Waits until `look` returns the expected value. A node may refuse to answer until then."""
    deadline = time.monotonic() + WITHIN
    while True:
        try:
            found = look()
        except RpcError as error:
            found = error.message
        if found == expected:
            return
        assert time.monotonic() < deadline, f"{what}: {found}, but expected {expected}"
        time.sleep(0.25)


def send(operator, **fields):
    """Sends a transaction from a member's account, which must take it at the first try. Returns the receipt."""
    sent = operator.ask("eth_sendTransaction", {"from": operator.status["account"], "gas": cells.GAS, **fields})

    def look():
        with contextlib.suppress(RpcError):  # geth indexes transactions after its start
            return operator.ask("eth_getTransactionReceipt", sent)

    receipt = eventually(look, f"{operator.name}'s receipt of {sent}", timeout=WITHIN, pause=0.2)
    assert receipt["status"] == "0x1", (operator.name, receipt)
    return receipt


def value_at(operator, address):
    """Returns a cell's value on a member's node; None if it has no such contract."""
    if operator.ask("eth_getCode", address, "latest") == "0x":
        return None
    return int(operator.ask("eth_getStorageAt", address, "0x0", "latest"), 16)


def check_problems(model, operators):
    def differences():
        found = {}
        for operator in operators:
            status = operator.status
            problems = [each for each in status.get("problems") or () if each["code"] != "disk"]  # this machine's
            problems = [each for each in problems if each["code"] != "switch_waits"]  # begun by an earlier release
            if model.away:  # a node that has restarted since cannot know whether it lacks that member's transactions
                problems = [each for each in problems if "could not compare with" not in each["text"]]
            problems = [each for each in problems if each["code"] not in model.possible_warnings]
            is_expected = operator.release or {(each["code"], each["member"]) for each in problems} == model.problems
            if status["state"] != "running" or not is_expected:
                found[operator.name] = [status["state"], *(f"{each['code']}: {each['text']}" for each in problems)]
        return found

    becomes(differences, {}, f"members whose problems are not {model.problems or 'none'}")


def check_rosters(model, operators):
    def roster_of(operator):
        members = operator.run("members list --json").json["members"]
        return {
            each["member"]: (each["role"], "expelled" if each["expelled"] else (each["enode"] or "").partition("?")[0])
            for each in members
            if each["member"] not in model.away
        }

    places = {each.name: each.status["enode"].partition("?")[0] for each in operators}
    if model.has_links:  # the client itself listens on loopback
        places = {each.name: f"{places[each.name].partition('@')[0]}@{each.host}:8443" for each in operators}
    expected = {
        name: ("validator" if name in model.seats else "observer", places.get(name, "expelled"))
        for name in model.running | model.expelled
    }
    together(lambda each: becomes(lambda: roster_of(each), expected, f"{each.name}'s roster"), operators)


def check_rules(model, operators, witness):
    markers = {each.ask("quorumkit_markerAccount")["address"].lower() for each in operators if not each.release}

    def roles():
        found = witness.run("permissions --json").json
        admins = {each["node"] for each in found["accounts"] if "admin" in each["roles"]}
        # A former marker account loses its role only while roles count.
        accounts = [each for each in found["accounts"] if found["enabled"] or each["roles"] != ["send"]]
        others = {each["node"] or each["address"].lower() for each in accounts} - model.members - markers
        # A member that is away cannot be asked for its marker account.
        return found["enabled"], admins, others if len(others) > len(model.away) else set()

    becomes(roles, (model.has_permissions, model.admins, set()), "permissions, admins, and strangers with roles")
    assert witness.run("rules --json").json["voted_gas_limit"] == model.gas_limit
    assert witness.run("votes --json").json["decisions"] == []

    def count():
        found = witness.run("validators --json").json
        return len(found["validators"]), found["running"]

    becomes(count, (len(model.seats), len(model.voters)), f"seats and running validators for {witness.name}")


def check_public_writes(operators):
    """Returns the last block with one of the writes."""
    receipts = together(lambda each: send(each, data=cells.CREATION), operators)
    expected = [each["blockHash"] for each in receipts]

    def blocks_at(operator):
        found = (operator.ask("eth_getTransactionReceipt", each["transactionHash"]) for each in receipts)
        return [each and each["blockHash"] for each in found]

    together(lambda each: becomes(lambda: blocks_at(each), expected, f"the writes on {each.name}"), operators)
    return max(int(each["blockNumber"], 16) for each in receipts)


def check_receipts(model, operators):
    """Checks that each member still serves every private receipt as it first did. A new release may add fields."""
    for operator in operators:
        for served in model.receipts[operator.name]:
            now = operator.ask("eth_getTransactionReceipt", served["transactionHash"])
            assert now and served.items() <= now.items(), f"{operator.name} served {served}, and now {now}"


def check_private_contract(model, contract, operators, random):
    parties = [each for each in operators if each.name in contract.parties]
    # A node that reports no problem must not serve an old value, so there is nothing to wait for.
    values = {each.name: value_at(each, contract.address) for each in parties}
    assert {*values.values()} == {contract.value}, (contract, values)
    if len(parties) < len(contract.parties) and (len(parties) < 2 or not model.is_final):
        return  # a write needs a second copy, and all parties in a group that is not final
    sender, number = random.choice(parties), random.randrange(1, 1000)
    others = sorted(contract.parties - {sender.name})
    receipt = send(sender, to=contract.address, data=cells.call("write", number), privateFor=others)
    contract.value = cells.after_write(contract.value, number)
    for each in parties:
        becomes(lambda each=each: value_at(each, contract.address), contract.value, f"{contract} on {each.name}")
        model.receipts[each.name].append(each.ask("eth_getTransactionReceipt", receipt["transactionHash"]))
    for name in contract.parties & model.away:
        model.receipts[name].append(receipt)
    for each in operators:
        if each.name in contract.former - contract.parties:
            with contextlib.suppress(RpcError):  # it may refuse to show its old state
                assert value_at(each, contract.address) != contract.value, f"{each.name} still follows {contract}"
        elif each not in parties:
            try:
                assert value_at(each, contract.address) is None, f"{each.name} has {contract}"
            except RpcError as error:  # a new node cannot know whether an absent member has payloads without tags
                if not any(re.search(rf"{name} \S+ has not answered", error.message) for name in model.away):
                    raise
