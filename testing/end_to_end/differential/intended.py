"""The only list of intended differences from MongoDB. Each rule is matched against the shrunk case."""

from collections.abc import Callable
from dataclasses import dataclass

from comparison import Difference


@dataclass(frozen=True)
class Rule:
    reason: str
    matches: Callable[[Difference], bool]


RULES: list[Rule] = []


def reason_for(difference: Difference) -> str | None:
    return next((rule.reason for rule in RULES if rule.matches(difference)), None)
