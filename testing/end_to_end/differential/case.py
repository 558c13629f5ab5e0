"""The types shared by generators, the comparison and the shrinker."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from random import Random
from typing import Any

from servers import Server
from values import Document


@dataclass(frozen=True)
class Case:
    """The contents of two collections, the name of their index set, and what to run on them."""

    documents: list[Document]
    indexes: str
    request: Document
    foreign: list[Document] = field(default_factory=list)
    # Whether the collections are created with `clusteredIndex`, which makes natural order `_id` order.
    is_clustered: bool = False

    def load(self, server: Server, role: str = "main") -> str:
        """Prepares the collection with this role and returns its name."""
        return server.load(role, self.indexes, self.foreign if role == "foreign" else self.documents, self.is_clustered)


@dataclass(frozen=True)
class Family:
    name: str
    generate: Callable[[Random], Iterator[Case]]
    # One result per step, with unspecified order normalized. A failed step is a `Failure`.
    observe: Callable[[Server, Case], list[Any]]
    # Whether MongoDB specifies the result. The shrinker must not leave this set of cases.
    is_specified: Callable[[Case], bool] = lambda _: True
    # Whether each request has one sensible plan, so that an index is no excuse for another result.
    has_one_plan: bool = False
