"""The only list of intended differences from MongoDB's tools."""

from case import Rule

RULES: list[Rule] = []
