"""Celery with MongoDB as broker and result backend, and two workers. Control commands travel through a capped collection."""

import itertools
import multiprocessing
import os
import sys
from multiprocessing.synchronize import Event
from typing import Any

from celery import Celery, chain, chord, group, signals
from kombu import Queue
from kombu.common import Broadcast
from pymongo import MongoClient

URI = sys.argv[1]
WORKERS = ["a@test", "b@test"]
BROADCAST_BYTES = 16384
TIMEOUT_SECONDS = 90
EVERYONE = Broadcast("everyone")

app = Celery("scenario", broker=URI, backend=URI)
app.conf.update(
    broker_transport_options={"polling_interval": 0.05, "capped_queue_size": BROADCAST_BYTES},
    task_queues=[Queue("celery"), EVERYONE],
)
positions = itertools.count()


@app.task
def add(left: int, right: int) -> int:
    return left + right


@app.task
def divide(left: int, right: int) -> float:
    return left / right


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)


@app.task
def take_position() -> int:
    return next(positions)


@app.task(bind=True)
def announce(task: Any, text: str) -> None:
    app.backend.mark_as_done(f"{text} {task.request.hostname}", task.request.hostname)


def work(name: str, ready: Event) -> None:
    # A worker's messages are not results.
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    signals.worker_ready.connect(lambda **_: ready.set(), weak=False)
    app.worker_main(["--quiet", "worker", "--pool=solo", f"--hostname={name}", "--without-heartbeat", "--without-gossip"])


def result_of(result: Any) -> Any:
    return result.get(timeout=TIMEOUT_SECONDS, interval=0.05, propagate=False)


def control(command: str, workers: list[str] = WORKERS, **arguments: object) -> list[Any]:
    replies = app.control.broadcast(command, arguments, workers, reply=True, timeout=TIMEOUT_SECONDS)
    assert len(replies) == len(workers), f"replies to {command}: {replies}"
    return sorted(item for reply in replies for item in reply.items())


def run_tasks() -> None:
    print("task", result_of(add.delay(2, 3)))
    failed = divide.delay(1, 0)
    print("failure", repr(result_of(failed)), failed.state)
    print("chain", result_of(chain(add.s(1, 2), add.s(3), divide.s(4))()))
    print("chord", result_of(chord([add.s(n, n) for n in range(5)])(total.s())))
    saved = group(add.s(n, 1) for n in range(10))().save()
    print("restored group", [result_of(result) for result in app.GroupResult.restore(saved.id)])
    failed.forget()
    print("forgotten", app.AsyncResult(failed.id).state)


def run_control_commands() -> None:
    print("ping", control("ping"))
    print("registered", control("registered"))
    print("rate limit", control("rate_limit", task_name=divide.name, rate_limit="100/s"))
    # These tasks wait in a queue that has no consumer yet.
    queued = [take_position.apply_async(queue="late", priority=priority) for priority in (0, 5, 0, 9, 5, 0, 9, 0)]
    control("revoke", task_id=queued[2].id)
    print("add consumer", control("add_consumer", WORKERS[:1], queue="late"))
    print("order by priority", [(repr(result_of(result)), result.state) for result in queued])

    # Kombu's cursor skips as many messages as the collection held at the worker's start, whatever their queue: here, one.
    for text in ("first", "second"):
        announce.apply_async([text], queue="everyone", declare=[EVERYONE.exchange])
    print("broadcast task", [result_of(app.AsyncResult(f"second {name}")) for name in WORKERS])
    print("skipped broadcast task", [app.AsyncResult(f"first {name}").state for name in WORKERS])

    print("replies while the collection wraps around", sum(len(control("ping")) for _ in range(50)))
    with MongoClient[dict[str, Any]](URI) as client:
        messages = client.get_default_database()["messages.broadcast"]
        print("broadcast collection", messages.options(), "evicted:", messages.count_documents({}) < 50)


def main() -> None:
    context = multiprocessing.get_context("fork")
    # A tailable cursor on an empty collection is closed at once, and Kombu does not reopen it.
    primer = context.Process(target=app.control.broadcast, args=("ping",))
    primer.start()
    primer.join()
    assert primer.exitcode == 0, "the first broadcast failed"
    workers = []
    for name in WORKERS:
        ready = context.Event()
        workers.append(context.Process(target=work, args=(name, ready), daemon=True))
        workers[-1].start()
        assert ready.wait(TIMEOUT_SECONDS), f"{name} did not start"
    run_tasks()
    run_control_commands()
    app.control.shutdown()
    for worker in workers:
        worker.join(TIMEOUT_SECONDS)
    print("exit codes after shutdown", [worker.exitcode for worker in workers])


if __name__ == "__main__":
    main()
