"""Does once what each command of `support.forked` would repeat. Only their parent process imports it."""

import importlib
from pathlib import Path

from pydantic import BaseModel

import quorumkit


def _build_validators(base):
    for model in base.__subclasses__():
        model.model_rebuild(raise_errors=False)
        _build_validators(model)


_PACKAGE = Path(quorumkit.__file__).parent
for path in sorted(_PACKAGE.rglob("[!_]*.py")):
    if "pytest" not in path.name:
        importlib.import_module(".".join(path.relative_to(_PACKAGE.parent).with_suffix("").parts))
_build_validators(BaseModel)
