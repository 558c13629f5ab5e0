"""Counts the verdicts per family, and prints them with the shrunk differences."""

from collections import Counter, defaultdict

import indexes
from comparison import Difference, Kind
from servers import Failure
from values import render

EQUAL = "equal"
PLAN_DEPENDENT = "plan-dependent"
INTENDED = "intended"
KNOWN_BUG = "known bug"
_COLUMNS = [EQUAL, PLAN_DEPENDENT, INTENDED, KNOWN_BUG, *(kind.value for kind in Kind)]


class Report:
    def __init__(self) -> None:
        self._verdicts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self._reasons: Counter[tuple[str, str]] = Counter()
        # The differences in which MongoDB 8.3 gives the result of cstore. They still count against agreement.
        self.confirmed_by_recent = 0

    def count(self, family: str, verdict: str) -> None:
        self._verdicts[family][verdict] += 1

    def count_listed(self, family: str, verdict: str, reason: str) -> None:
        self.count(family, verdict)
        self._reasons[verdict, reason] += 1

    def total(self) -> Counter[str]:
        return sum(self._verdicts.values(), Counter())

    def print_summary(self) -> None:
        for (verdict, reason), count in self._reasons.most_common():
            print(f"{verdict}, {count} times: {reason}")
        print(f"\n{'family':14}{'cases':>8}{'agreement':>11}", *_COLUMNS, sep="    ")
        for family, verdicts in [*self._verdicts.items(), ("total", self.total())]:
            cells = (f"{verdicts[column]:{len(column)}}" for column in _COLUMNS)
            print(f"{family:14}{verdicts.total():8}{agreement(verdicts):10.2f}%", *cells, sep="    ")
        unlisted = sum(self.total()[kind.value] for kind in Kind)
        print(f"{unlisted} unlisted differences ({100 * unlisted / max(self.total().total(), 1):.2f}% of the cases)")
        if self.confirmed_by_recent:
            either = agreement(self.total()) + 100 * self.confirmed_by_recent / self.total().total()
            print(f"MongoDB 8.3 agrees with cstore in {self.confirmed_by_recent} of all differences; {either:.2f}% agree with 8.0 or 8.3")


def agreement(verdicts: Counter[str]) -> float:
    """The percentage of cases with a result that mongod also gives. Listed differences count against it."""
    return 100 * (verdicts[EQUAL] + verdicts[PLAN_DEPENDENT]) / max(verdicts.total(), 1)


def print_difference(seed: int, difference: Difference) -> None:
    case = difference.case
    lines = {"documents": render(case.documents)}
    if case.foreign:
        lines["foreign"] = render(case.foreign)
    if case.indexes != indexes.NONE:
        lines["indexes"] = render(indexes.specifications(case.indexes))
    if case.is_clustered:
        lines["layout"] = "clustered"
    lines["request"] = render(case.request)
    for server, result in (("mongod", difference.expected), ("cstore", difference.actual)):
        lines[server] = f"{result}: {result.message[:200]}" if isinstance(result, Failure) else render(result)
    print(f"{difference.kind.value}: --family {difference.family.name} --seeds {seed}..{seed + 1}, step {difference.step}")
    print("".join(f"  {label:10}{text}\n" for label, text in lines.items()), flush=True)
