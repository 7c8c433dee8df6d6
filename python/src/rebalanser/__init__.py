"""Runs a function for each resource that rebalanser assigns to this member.

    import rebalanser

    def consume(work: rebalanser.Work) -> None:
        while not work.wait(1):
            print(work.resource, work.token)

    if __name__ == "__main__":
        rebalanser.run(consume)

Start the script with `rebalanser run --group NAME -- python3 worker.py`. With `--multiplex`, all resources share one
process.
"""

from ._tasks import create_shared_task
from ._work import AsyncWork, Work
from ._worker import run, serve

__all__ = ["AsyncWork", "Work", "create_shared_task", "run", "serve"]
