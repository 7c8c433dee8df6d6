#!/usr/bin/env python3
"""A worker that handles many resources in one process, with one asyncio task for each.

    rebalanser run --group orders --multiplex -- python3 multiplex.py

Replace `work` with your own code. The protocol is described in docs/rebalanser/program.md.
"""
import asyncio
import json
import sys

# Standard output carries the protocol, so print() writes to standard error.
responses, sys.stdout = sys.stdout, sys.stderr
running = {}  # (resource, token) -> (task, the event that stops it)


async def work(resource, token, stop):
    """Uses the resource until `stop` is set. Send the token with every write, so that stale writes can be rejected.

    Blocking calls would delay every other resource's stop: use `await asyncio.to_thread(...)` for them.
    """
    print(f"working on {resource!a} with token {token}")
    while not stop.is_set():
        await asyncio.sleep(1)  # Process the next message here.
    print(f"finished {resource!a} with token {token}")


async def supervise(resource, token, stop):
    response = {"type": "stopped", "resource": resource, "token": token}
    try:
        await work(resource, token, stop)
    except (Exception, asyncio.CancelledError) as error:  # Awaiting a cancelled task raises the latter.
        response["error"] = repr(error)
    del running[resource, token]
    # Another member may start as soon as this line is written, so nothing may use the resource afterwards.
    print(json.dumps(response), file=responses, flush=True)


async def main():
    requests = asyncio.StreamReader()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(requests), sys.stdin)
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
