#!/usr/bin/env python3
"""A worker that handles many resources in one process, with one thread for each.

    rebalanser run --group orders --multiplex -- python3 multiplex.py

Replace `work` with your own code. The protocol is described in docs/rebalanser-program.md.
"""
import json
import sys
import threading

# Standard output carries the protocol, so print() writes to standard error.
responses, sys.stdout = sys.stdout, sys.stderr
lock = threading.Lock()
running = {}  # (resource, token) -> the event that stops its thread


def work(resource, token, stop):
    """Uses the resource until `stop` is set. Send the token with every write, so that stale writes can be rejected."""
    sys.stderr.write(f"working on {resource!a} with token {token}\n")
    while not stop.wait(1):
        pass  # Process the next message here.
    sys.stderr.write(f"finished {resource!a} with token {token}\n")


def supervise(resource, token, stop):
    response = {"type": "stopped", "resource": resource, "token": token}
    try:
        work(resource, token, stop)
    except Exception as error:
        response["error"] = repr(error)
    # Another member may start as soon as this line is written, so nothing may use the resource afterwards.
    with lock:
        del running[resource, token]
        print(json.dumps(response), file=responses, flush=True)


def main():
    for line in sys.stdin:
        request = json.loads(line)
        key = request.get("resource"), request.get("token")
        with lock:
            if request["type"] == "start":
                running[key] = threading.Event()
                threading.Thread(target=supervise, args=(*key, running[key])).start()
            elif request["type"] == "stop" and key in running:
                running[key].set()
    # The end of the input means that rebalanser is exiting. Python waits for the threads.
    with lock:
        for stop in running.values():
            stop.set()


if __name__ == "__main__":
    main()
