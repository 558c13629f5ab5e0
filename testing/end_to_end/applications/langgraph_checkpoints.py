"""A LangGraph workflow that stops for approval, resumes from its checkpoint on another connection, and is forked."""

import operator
import os
import sys
from typing import Annotated, Any, TypedDict

from langgraph.checkpoint.mongodb import MongoDBSaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt
from pymongo import MongoClient


class State(TypedDict):
    steps: Annotated[list[str], operator.add]


def workflow() -> Any:
    graph = StateGraph(State)
    for name in ("research", "draft"):
        graph.add_node(name, lambda _, name=name: {"steps": [name]})
        graph.add_edge(START, name)
    graph.add_node("approve", lambda _: {"steps": [interrupt("publish?")]})
    graph.add_edge(["research", "draft"], "approve")
    return graph.compile(checkpointer=MongoDBSaver(MongoClient(sys.argv[1]), "langgraph", ttl=3600))


def main() -> None:
    os.environ["LANGSMITH_TRACING"] = os.environ["LANGSMITH_TRACING_V2"] = "false"
    first, second = workflow(), workflow()
    one, other = ({"configurable": {"thread_id": name}} for name in ("one", "other"))
    for thread in (one, other):
        print("interrupted", [it.value for it in first.invoke({"steps": []}, thread)["__interrupt__"]])
    print("resumed", second.invoke(Command(resume="approved"), one))
    history = list(second.get_state_history(one))
    print("history", [(it.metadata["step"], it.next, it.values) for it in history])
    print("filtered", [it.next for it in second.get_state_history(one, filter={"source": "loop"}, before=history[0].config, limit=1)])
    print("forked", first.get_state(first.update_state(history[1].config, {"steps": ["edited"]}, "draft")).values)
    first.checkpointer.delete_thread("one")
    print("after deleting one", second.get_state(one).values, second.get_state(other).next)


if __name__ == "__main__":
    main()
