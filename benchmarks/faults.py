"""Measures the recovery from random faults under a light load, with four validators of each engine.

    .venv/bin/python benchmarks/faults.py --rounds 200 [--seed 1]    # about 40 minutes

The engines run `quorumkit rehearse` side by side with one seed. After each round `quorumkit check` must pass, and every
acknowledged transaction must be in a block. Otherwise the benchmark fails, and keeps the stopped network. GoQuorum
takes part if QUORUMKIT_GOQUORUM names its binary.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
from contextlib import ExitStack
from functools import partial
from statistics import median, quantiles

from measuring import ENGINES, Table, engines_here, options, rounds_of, running_network
from quorumkit.faults.rehearse import Rehearsal, Round, rehearse
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent


def report(engine: str, each: Round) -> None:
    outcome = "; ".join(violation.text for violation in each.breaches) or f"well after {each.healed_after:g} s"
    print(f"{engine} {each.round}: {each.fault}: {outcome}", file=sys.stderr, flush=True)


async def rehearse_all(places: dict[str, NetworkDirectory], seed: int, rounds: int) -> dict[str, Rehearsal]:
    """The outcome of each engine; the others go on to their end where one loses something."""

    async def one(engine: str, place: NetworkDirectory) -> Rehearsal:
        network = OpenNetwork(place, place.read_spec())
        on_round = partial(report, engine)
        return await rehearse(network, silent, seed=seed, rounds=rounds, report=on_round)

    outcomes = await asyncio.gather(*(one(engine, place) for engine, place in places.items()))
    return dict(zip(places, outcomes, strict=True))


def recoveries(outcome: Rehearsal) -> list[float]:
    """Seconds from each fault's end until all nodes had a new block and all their peers."""
    return [each.healed_after for each in outcome.rounds if each.healed_after is not None]


def main() -> None:
    parser = options(__doc__, rounds=25)
    parser.add_argument("--seed", type=int, help="seed of the faults (default: a random seed)")
    parser.add_argument("--only", choices=ENGINES, help="measure only this engine")
    arguments = parser.parse_args()
    rounds = rounds_of(arguments)
    seed = secrets.randbelow(2**32) if arguments.seed is None else arguments.seed
    engines = [arguments.only] if arguments.only else engines_here()
    with ExitStack() as stack:
        places = {engine: stack.enter_context(running_network(engine)) for engine in engines}
        outcomes = asyncio.run(rehearse_all(places, seed, rounds))
        table = Table(
            "engine",
            "seed",
            "rounds",
            "transactions",
            "recovery",
            f"ratio to `{engines[0]}`",
        )
        for engine, outcome in outcomes.items():
            if not outcome.ok:
                continue
            seconds = recoveries(outcome)
            part = quantiles(seconds, n=20, method="inclusive") if len(seconds) > 1 else seconds * 20
            first = outcomes[engines[0]]
            table.row(
                engine,
                seed,
                len(outcome.rounds),
                outcome.rounds[-1].transactions,
                f"{part[9]:.1f}, {part[-1]:.1f}, {max(seconds):.1f} s",
                f"{median(seconds) / median(recoveries(first)):.2f}" if first.ok else "-",
            )
        failures = [
            f"{engine}: round {outcome.rounds[-1].round}, {outcome.rounds[-1].fault}: "
            f"{outcome.rounds[-1].breaches[0].text}; kept in {places[engine].path}"
            for engine, outcome in outcomes.items()
            if not outcome.ok
        ]
        if failures:
            sys.exit("\n".join(["", *failures]))


if __name__ == "__main__":
    main()
