"""The steps of a consortium's life. Each runs the manual's commands, and changes the model."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
from concurrent.futures import ThreadPoolExecutor
from random import Random

from quorumkit import __version__
from quorumkit.engines.bft.install import COMET
from quorumkit.engines.bft.versions.switch import SETTLING
from quorumkit.errors import RpcError
from quorumkit.model.node_record import read_record
from support import cells
from support.key_services import program_service
from support.life import checks
from support.life.model import Contract, Model
from support.life.operators import INCOMPLETE, Operator, answer_votes, pass_on_request, together
from support.life.writers import Writer
from support.members import NAMES, edit_spec, link_of
from support.networks import destroy, eventually, kill_all

_UP_SECONDS = 45
"""Time after which `up` must have succeeded, or must name the cause."""


class Life:
    """A consortium in one folder. A step's text also decides who acts in it, so a script repeats a run."""

    def __init__(self, folder, release=None):
        """With `release`, the first four members run that commit until they upgrade."""
        self.folder, self.model, self.script = folder, Model(), []
        self._release, self._operators, self._random = release, {}, Random(0)
        self._subnet, self._hosts = f"127.{100 + os.getpid() % 100}.{os.getpid() // 100 % 250}", 30
        self._kills_command, self._writers = False, []

    def found(self):
        """Starts four validators, each with a backup from its first minute."""
        founder = self._new_operator(NAMES[0])
        link = " --link-port 8443" * self.model.has_links
        founder.run(f"up {founder.network.path} -n 1 --private --member {founder.name} --host {founder.host}{link}")
        self.model.members, self.model.seats = {founder.name}, {founder.name}
        self.back_up(founder.name)
        for name in NAMES[1:]:
            self.join(name)
            self.back_up(name)
        for name in NAMES[1:]:
            checks.check_rosters(self.model, self._running)
            self.vote_in(name)
        self.model.outdated, self._release = {*NAMES} if self._release else set(), None
        self.check()

    def take(self, step):
        self.script.append(step)
        self._random = Random(f"{step} {self.script.count(step)}")
        self._kills_command = step.endswith("!")
        kind, *arguments = step.removesuffix("!").split(":")
        getattr(self, kind)(*arguments)
        self.check()

    def check(self):
        model, running = self.model, self._running
        model.is_final |= not model.outdated and not model.away
        checks.check_rosters(model, running)
        checks.check_problems(model, running)
        block = checks.check_public_writes(running)
        while len(model.contracts) < 2:
            sender, *others = self._random.sample(running, min(len(running), 2 + len(model.contracts)))
            address = checks.send(sender, data=cells.CREATION, privateFor=[each.name for each in others])[
                "contractAddress"
            ]
            model.contracts.append(Contract(address, {each.name for each in (sender, *others)}))
            for each in others:
                checks.becomes(lambda each=each, address=address: checks.value_at(each, address), 0, "the new contract")
        for contract in model.contracts:
            checks.check_private_contract(model, contract, running, self._random)
        checks.check_receipts(model, running)
        for writer in self._writers:
            writer.check_progress()
        checks.check_rules(model, running, self._any(model.running))
        for name in model.expelled & self._operators.keys():
            self._check_gets_nothing(self._operators[name], block)
            self._lose_disk(name)
            del self._operators[name]

    def _check_gets_nothing(self, operator, block):
        with contextlib.suppress(RpcError):  # it restarts to end its connections
            assert int(operator.ask("eth_blockNumber"), 16) < block, f"the expelled {operator.name} gets blocks"

    def end(self):
        for writer in self._writers:
            writer.stop()
        for operator in self._operators.values():
            destroy(operator.network.path)

    # Applications.

    def write(self, name):
        """Starts writers at a member's plain URL, and at the URL of a group of all members."""
        operator, self._writing_member = self._operators[name], name
        url = read_record(operator.node).endpoints.rpc_url
        group = operator.ask("quorumkit_privateGroup", sorted(self.model.members - {name}))["path"]
        self._writers = [Writer(url + path, counts_nonces=counts) for path in ("", group) for counts in (False, True)]
        for writer in self._writers:
            writer.start()

    def change_writers_group(self, verb, name):
        """Adds or removes a party. The group keeps its chain id even if other contracts have the new parties."""
        contracts = " ".join(each.contract for each in self._writers[2:])
        self._decide(self._operators[self._writing_member], f"private {verb}-party {name} {contracts} --keep-chain-id")

    def count_writes(self):
        for writer in self._writers:
            writer.stop()
        while self._writers:
            self._writers.pop().check_receipts()

    # Members and validators.

    def join(self, name):
        operator = self._new_operator(name)
        self._run(operator, self._invite(operator))
        self.model.members.add(name)
        self._give_roles()

    def vote_in(self, name):
        self._decide(self._any(self.model.voters), f"validators add {name}")
        self.model.seats.add(name)
        self.model.drop_empty_seats()

    def vote_out(self, name):
        self._decide(self._any(self.model.voters), f"validators remove {name}")
        self.model.seats.remove(name)

    def expel(self, name):
        self.model.shut_out({name})
        self._decide(self._any(self.model.voters), f"members expel {name}")
        self._pass_on_admin()
        eventually(lambda: not self._operators[name].status["peers"], f"{name} has no peers", pause=0.5)

    def recover(self, *lost):
        model, plan = self.model, self.folder / f"recovery-{len(self.script)}.json"
        for name in lost:
            self._lose_disk(name)
            del self._operators[name]
        model.seats -= {*lost}
        model.shut_out({*lost})
        self._any(model.voters).run(f"recover plan --without {','.join(lost)} --output {plan}")
        for name in sorted(model.voters):
            self._operators[name].run(f"recover sign {plan}")
        shutil.copy(plan, self.folder / "recovery.json")
        together(lambda each: each.run(f"recover apply {plan}"), self._running)
        self._answer_votes()
        self._pass_on_admin()

    # Rules and parties.

    def set_rules(self):
        self.model.gas_limit = 60_000_000 + len(self.script)
        self._decide(self._any(self.model.voters), f"rules set --gas-limit {self.model.gas_limit}")

    def switch_permissions(self):
        model, proposer = self.model, self._any(self.model.voters)
        model.has_permissions = not model.has_permissions
        first_admin = "" if model.admins else f" --admin {proposer.name}"
        self._decide(proposer, f"permissions {'enable' if model.has_permissions else 'disable'}{first_admin}")
        model.admins = model.admins or {proposer.name}
        self._give_roles()

    def switch_admin(self, name):
        verb = "revoke" if name in self.model.admins else "grant"
        self._decide(self._any(self.model.voters), f"permissions {verb} {name} --role admin")
        self.model.admins ^= {name}

    def add_party(self, name, number):
        contract = self.model.contracts[int(number)]
        self._decide(self._any(contract.parties), f"private add-party {name} {contract.address}")
        contract.parties.add(name)
        checks.becomes(lambda: checks.value_at(self._operators[name], contract.address), contract.value, "its state")

    def remove_party(self, name, number):
        contract = self.model.contracts[int(number)]
        self._decide(self._any(contract.parties), f"private remove-party {name} {contract.address}")
        contract.parties.remove(name)
        contract.former.add(name)

    # Keys.

    def rotate(self, name, key, stolen=""):
        operator, command = self._operators[name], f"keys rotate --key {key}{stolen and ' --stolen'}"
        before = self._keys_of(operator)
        result = self._run(operator, f"{command} --again")
        pass_on_request(result, self._running)
        if f"quorumkit node replace {name}" in result.out:
            self._approve_keys(name)
        if "--cancel ends the wait" in result.out and any(each.former for each in self.model.contracts):
            operator.run(f"keys rotate --key {key} --cancel")  # a contract may have lost a party since the backup
        self._answer_votes()
        assert operator.run(command).code == 0, "`votes` offers nothing, but the change is not finished"
        assert self._keys_of(operator)[key] != before[key]

    def rotate_past(self, name, other):
        """Changes a node key while another member's link hangs, until that member's node restarts it."""
        link_of(self._operators[other].network).suspend()
        self.rotate(name, "node")

    def seal(self, name):
        operator = self._operators[name]
        self._run(operator, f"keys seal --with {program_service(operator.folder / 'key-service')}")
        self.model.sealed.add(name)
        assert self._is_sealed(operator)

    def unseal(self, name):
        self._run(self._operators[name], "keys unseal")
        self.model.sealed.remove(name)
        assert not self._is_sealed(self._operators[name])

    # Disks and machines.

    def back_up(self, name):
        operator, number = self._operators[name], self.model.backups.get(name, 0)
        (operator.folder / f"backups-{number}").mkdir()
        self._run(operator, f"backup --output {operator.folder}/backups-{number}")
        self.model.backups[name] = number + 1

    def restore(self, name, number):
        operator = self._operators[name]
        self._lose_disk(name)
        self.model.lose_only_copies(name)
        operator.run(f"restore {operator.folder}/backups-{number} {operator.network.path}")
        edit_spec(operator.network, "member", host=operator.host)
        self._start(operator)
        self.model.sealed = self.model.sealed - {name} | ({name} if self._is_sealed(operator) else set())

    def replace(self, name):
        self._lose_disk(name)
        self.model.sealed.discard(name)
        self.model.receipts[name].clear()  # new keys get the state of contracts, but not their past
        result = self._run(self._operators[name], self._invite(self._operators[name], " --replace"))
        assert (result.code, f"quorumkit node replace {name}" in result.out) == (INCOMPLETE, True), result
        self._approve_keys(name)
        self._answer_votes()

    def move(self, name):
        operator = self._operators[name]
        operator.run("down")
        operator.host = self._new_host()
        edit_spec(operator.network, "member", host=operator.host)
        self._start(operator)

    def restart(self, name):
        self._run(self._operators[name], f"node restart {name}")

    def kill(self, name):
        kill_all(self._operators[name].network.path)
        self._start(self._operators[name])

    def switch_to_links(self):
        """Switches one member after the other, while the others keep sending."""
        for operator in self._running:
            edit_spec(operator.network, "member", link={"port": 8443})
            with ThreadPoolExecutor() as threads:
                restart = threads.submit(operator.run, "up --restart")
                while not restart.done():
                    checks.check_public_writes([each for each in self._running if each is not operator])
                restart.result()
            checks.check_problems(self.model, self._running)
        self.model.has_links = True

    def kill_link(self, name):
        link_of(self._operators[name].network).kill()

    def go_away(self, name):
        self._run(self._operators[name], "down")
        self.model.away.add(name)

    def come_back(self, name):
        self.model.away.remove(name)
        self._start(self._operators[name])

    def restart_all(self):
        together(lambda each: each.run("down"), self._running)
        together(lambda each: each.run("up"), self._running)

    def step_clock(self, name, seconds):
        self._operators[name].run(f"fault clock {name} --offset {seconds}")
        checks.check_public_writes([each for each in self._running if each.name != name])
        self._operators[name].run("fault heal")

    def upgrade(self, name):
        self._operators[name].release = None
        self.model.outdated.remove(name)
        self._operators[name].run("up --restart")
        assert self._operators[name].status["version"] == __version__
        if not self.model.outdated and self.model.running == self.model.members:  # or it would interrupt a later step

            def has_switched(operator):
                return {each["cometbft"] for each in operator.status["figures"].get("versions", ())} == {COMET.version}

            eventually(lambda: all(map(has_switched, self._running)), "the switch", pause=5, timeout=SETTLING + 120)

    # Parts of several steps.

    @property
    def _running(self):
        return [self._operators[name] for name in sorted(self.model.running)]

    def _any(self, names):
        return self._operators[self._random.choice(sorted(names))]

    def _new_host(self):
        self._hosts += 1
        return f"{self._subnet}.{self._hosts}"

    def _new_operator(self, name):
        (self.folder / name).mkdir()
        self._operators[name] = Operator(name, self.folder / name, self._new_host(), self._release)
        return self._operators[name]

    def _interrupt(self, operator, command):
        if self._kills_command:
            self._kills_command = False
            operator.interrupt(command, self._random.uniform(0.5, 3))

    def _run(self, operator, command):
        self._interrupt(operator, command)
        return operator.run(command)

    def _answer_votes(self):
        answer_votes(self._running, self._random)

    def _decide(self, operator, command):
        self._run(operator, command)
        self._answer_votes()

    def _invite(self, operator, option=""):
        """Has a validator issue an invitation, and returns the command that uses it."""
        issuer, file = self._any(self.model.voters - {operator.name}), operator.folder / "invitation"
        file.write_text(issuer.run(f"members invite {operator.name}{option} --json").json["invitation"])
        return f"join {operator.network.path} --invitation-file {file} --host {operator.host}"

    def _approve_keys(self, name):
        self._any(self.model.voters - {name}).run(f"node replace {name}")

    def _lose_disk(self, name):
        operator = self._operators[name]
        kill_all(operator.network.path)
        for log in operator.network.path.rglob(".state/**/*.log"):
            with (operator.folder / f"lost-{log.name}").open("ab") as kept:
                kept.write(log.read_bytes())
        shutil.rmtree(operator.network.path)

    def _start(self, operator):
        """Starts a node, and follows each remedy that `up` and `status` name."""
        name, tried = operator.name, set()
        self._interrupt(operator, "up")
        while (result := operator.attempt(f"up --timeout {_UP_SECONDS}")).code:
            said = result.err + result.out
            if "quorumkit recover apply" in said and "recover" not in tried:
                tried.add("recover")
                operator.attempt(f"recover apply {self.folder / 'recovery.json'}")
            elif "no validator that it knows vouches" in said and "return" not in tried:
                tried.add("return")
                if "join in a new directory" in operator.attempt(self._invite(operator, " --returning")).err:
                    self.replace(name)
            elif "(fetching blocks" in said and "catch up" not in tried:
                tried.add("catch up")  # its time grows with the chain
                operator.attempt("up")  # without --timeout, it waits for as long as the node makes progress
            elif keys := [key for key in re.findall(r"keys rotate --key (\w+)", said) if key not in tried]:
                tried.add(keys[0])
                if keys[0] == "tm":  # the backup lacks the key that opens the later payloads
                    self.model.receipts[name].clear()
                self.rotate(name, keys[0])
            else:
                assert "--replace" in said and "replace" not in tried, f"{name}'s `up` names no way out: {said}"
                tried.add("replace")
                self.replace(name)

        def held_after_votes():
            """`votes` offers to void a payload only after the other parties have had time to supply it."""
            self._answer_votes()
            return operator.ask("quorumkit_privateStatus").get("held") or []

        checks.becomes(held_after_votes, [], f"the held groups of {name}")
        for incident in operator.ask("quorumkit_privateStatus").get("incidents") or ():
            if incident["kind"] == "key_lost" and "tm" in tried:
                operator.run(f"private acknowledge {incident['id']}")

    def _give_roles(self):
        """Lets every member send, as new members and observers start without roles."""
        if self.model.has_permissions:
            checks.check_rosters(self.model, self._running)
            self._any(self.model.admins).run(f"permissions grant {' '.join(sorted(self.model.members))} --role deploy")

    def _pass_on_admin(self):
        """Notes the heir, if the last admin is gone: the validator with the lowest address."""
        model = self.model
        if model.admins and not model.admins & model.members:
            seats = self._any(model.running).run("validators --json").json["validators"]
            model.admins = {
                min((each["address"].lower(), each["member"]) for each in seats if each["member"] in model.members)[1]
            }
        model.admins &= model.members

    def _keys_of(self, operator):
        status = operator.status
        return status["further_keys"] | {"account": status["account"], "node": status["enode"], "tm": status["tm_key"]}

    def _is_sealed(self, operator):
        (node,) = operator.run("keys list --json").json["nodes"].values()
        return all(key["sealed"] for key in node["keys"])
