"""A LangChain chat history that two processes write in turn. It is read without a sort, and `_id`s do not follow the turns."""

import multiprocessing
import os
import sys
from concurrent.futures import ProcessPoolExecutor
from functools import cache
from typing import Any

from langchain_core.messages import AIMessage, HumanMessage
from langchain_mongodb import MongoDBChatMessageHistory

URI = sys.argv[1]
# The sessions in `indexed` are read through an index on the session id, those in `scanned` by a collection scan.
COLLECTIONS = ("indexed", "scanned")
SESSIONS = ("first", "second")


@cache
def history(collection: str, session: str, size: int | None = None) -> Any:
    return MongoDBChatMessageHistory(URI, session, "langchain", collection, create_index=collection == "indexed", history_size=size)


def write(turn: int) -> None:
    for collection in COLLECTIONS:
        for session in SESSIONS:
            history(collection, session).add_message((HumanMessage, AIMessage)[turn % 2](str(turn)))


def show(label: str, collection: str, session: str, size: int | None = None) -> None:
    print(label, collection, session, *(f"{it.type}:{it.content}" for it in history(collection, session, size).messages))


def main() -> None:
    os.environ["LANGSMITH_TRACING"] = os.environ["LANGSMITH_TRACING_V2"] = "false"
    context = multiprocessing.get_context("fork")
    with ProcessPoolExecutor(1, context) as human, ProcessPoolExecutor(1, context) as assistant:
        for turn in range(16):
            (human, assistant)[turn % 2].submit(write, turn).result()
    for collection in COLLECTIONS:
        show("all", collection, "first")
        show("last five", collection, "first", 5)
        history(collection, "first").clear()
        for session in SESSIONS:
            show("after clearing the first", collection, session)


if __name__ == "__main__":
    main()
