#!/usr/bin/env python3
"""A worker that handles many resources in one process, with one asyncio task for each.

    rebalanser run --group orders --multiplex -- python3 multiplex.py

Replace `work` with your own code. The protocol is described in docs/rebalanser/program.md.

This file needs only the standard library. The `rebalanser` package (docs/rebalanser/python.md) also supports threads
and `--progress-deadline`.
"""

import asyncio
import json
import os
import sys

# The protocol moves to descriptors that subprocesses do not inherit. All other code reads an empty standard input,
# and its standard output goes to standard error.
request_pipe, responses = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "w")
with open(os.devnull) as null:
    os.dup2(null.fileno(), 0)
os.dup2(2, 1)
sys.stdout = sys.stderr
os.register_at_fork(after_in_child=responses.close)

# The task of each resource and token, and the event that stops it.
running: "dict[tuple[str, int], tuple[asyncio.Task[None], asyncio.Event]]" = {}


async def work(resource: str, token: int, stop: asyncio.Event) -> None:
    """Uses the resource until `stop` is set. Send the token with every write, so that stale writes can be rejected.

    Blocking calls would delay every other resource's stop: use `await asyncio.to_thread(...)` for them, and never
    cancel it, because its thread would keep using the resource.
    """
    print(f"working on {resource!a} with token {token}")
    while not stop.is_set():
        await asyncio.sleep(1)  # Process the next message here.
    print(f"finished {resource!a} with token {token}")


async def supervise(resource: str, token: int, stop: asyncio.Event) -> None:
    response = {"type": "stopped", "resource": resource, "token": token}
    try:
        await work(resource, token, stop)
    except (Exception, asyncio.CancelledError) as error:  # Awaiting a cancelled task raises the latter.
        response["error"] = repr(error)
    del running[resource, token]
    # Another member may start as soon as this line is written, so nothing may use the resource afterwards.
    # The first line break ends any partial line that an imported module has printed.
    print("\n" + json.dumps(response), file=responses, flush=True)


async def main() -> None:
    requests = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), request_pipe)
    async for line in requests:
        request = json.loads(line)
        key = request.get("resource"), request.get("token")
        if request["type"] == "start":
            stop = asyncio.Event()
            running[key] = asyncio.create_task(supervise(*key, stop)), stop
        elif request["type"] == "stop" and key in running:
            running[key][1].set()
    # The end of the input means that rebalanser is exiting.
    for _, stop in running.values():
        stop.set()
    await asyncio.gather(*(task for task, _ in running.values()))


if __name__ == "__main__":
    asyncio.run(main())
