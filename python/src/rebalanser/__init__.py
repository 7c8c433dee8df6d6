"""Runs a function for each resource that rebalanser assigns to this member.

    import rebalanser

    def consume(work: rebalanser.Work) -> None:
        while not work.wait(1):
            print(work.resource, work.token)

    rebalanser.run(consume)

Start the script with `rebalanser run --group NAME --multiplex -- python3 worker.py`.
"""

from ._work import AsyncWork, Work
from ._worker import run, serve

__all__ = ["AsyncWork", "Work", "run", "serve"]
