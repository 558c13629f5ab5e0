"""The only list of intended differences from MongoDB's tools."""

import dumps_intended
import files_intended
from case import Rule

RULES: list[Rule] = [*files_intended.RULES, *dumps_intended.RULES]
