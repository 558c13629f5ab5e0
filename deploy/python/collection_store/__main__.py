"""The `cstore` command."""

import os
import sys

from . import BINARY


def main() -> None:
    os.execv(BINARY, ["cstore", *sys.argv[1:]])


if __name__ == "__main__":
    main()
