"""Random faults on a network of four validators of every engine, under a light load: whether anything is ever lost, and
how soon all nodes are together again.

    .venv/bin/python benchmarks/faults.py --rounds 200 [--seed 1]    # a night's worth: about 40 minutes

All engines run side by side with one seed, so that they meet the same faults wherever a node has as many processes. It
is `quorumkit rehearse` that is run: after each round `quorumkit check` must find all in order, and every transaction
that a node acknowledged in a block. Fails where something does not hold, and keeps that network, stopped.
GoQuorum takes part where QUORUMKIT_GOQUORUM names its binary.
"""

from __future__ import annotations

import asyncio
import secrets
import sys
from contextlib import ExitStack
from functools import partial
from statistics import median, quantiles

from measuring import ENGINES, Load, Table, engines_here, options, rounds_of, running_network
from quorumkit.faults.rehearse import Rehearsal, Round, rehearse
from quorumkit.model.directory import NetworkDirectory
from quorumkit.platforms.nodes import OpenNetwork
from quorumkit.util.reporting import silent


def report(engine: str, load: Load, each: Round) -> None:
    load.note()
    outcome = "; ".join(violation.text for violation in each.breaches) or f"well after {each.healed_after:g} s"
    print(f"{engine} {each.round}: {each.fault}: {outcome}", file=sys.stderr, flush=True)


async def rehearse_all(places: dict[str, NetworkDirectory], seed: int, rounds: int, load: Load) -> dict[str, Rehearsal]:
    """The outcome of each engine; the others go on to their end where one loses something."""

    async def one(engine: str, place: NetworkDirectory) -> Rehearsal:
        network = OpenNetwork(place, place.read_spec())
        told = partial(report, engine, load)
        return await rehearse(network, silent, seed=seed, rounds=rounds, report=told)

    outcomes = await asyncio.gather(*(one(engine, place) for engine, place in places.items()))
    return dict(zip(places, outcomes, strict=True))


def recoveries(outcome: Rehearsal) -> list[float]:
    """Seconds from each fault's end until all nodes had a new block and all their peers."""
    return [each.healed_after for each in outcome.rounds if each.healed_after is not None]


def main() -> None:
    parser = options(__doc__, rounds=25)
    parser.add_argument("--seed", type=int, help="of the faults; a new one where not given")
    parser.add_argument("--only", choices=ENGINES, help="one engine alone")
    arguments = parser.parse_args()
    rounds = rounds_of(arguments)
    seed = secrets.randbelow(2**32) if arguments.seed is None else arguments.seed
    engines = [arguments.only] if arguments.only else engines_here()
    load = Load()
    with ExitStack() as stack:
        places = {engine: stack.enter_context(running_network(engine)) for engine in engines}
        outcomes = asyncio.run(rehearse_all(places, seed, rounds, load))
        table = Table(
            "engine",
            "seed",
            "rounds",
            "load",
            "acknowledged transactions, all in blocks",
            "together again after: half, 95 %, all",
            f"times as long as `{engines[0]}`",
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
                load,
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
