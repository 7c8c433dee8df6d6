"""A property of generated workers: nothing that they leave behind uses a resource after its next owner has begun."""

from __future__ import annotations

import os
import random
import time

import pytest
from conftest import Group, Sandbox, until

FIRST_SEED = int(os.environ.get("ROUNDSMAN_FIRST_SEED", "0"))
SEEDS = range(FIRST_SEED, FIRST_SEED + int(os.environ.get("ROUNDSMAN_SEEDS", "4")))

#: Each starts a user of the resource. `job` has the resource's name, the token and how often to use them.
LEFTOVERS = {
    "task": "asyncio.create_task(use_in_task(*job))",
    "shared task": "rebalanser.create_shared_task(use_in_task(*job))",
    "stubborn task": "asyncio.create_task(ignore_cancellation(*job))",
    "other loop": "threading.Thread(target=asyncio.run, args=(use_in_task(*job),), daemon=True).start()",
    "thread": "threading.Thread(target=use, args=job).start()",
    "daemon thread": "threading.Thread(target=use, args=job, daemon=True).start()",
    "timer": "threading.Timer(0.3, use, job).start()",
    "callback": "tick(*job)",
    "executor": "asyncio.get_running_loop().run_in_executor(None, use, *job)",
    "thread pool": "futures.ThreadPoolExecutor(1).submit(use, *job)",
    "process pool": "futures.ProcessPoolExecutor(1, multiprocessing.get_context('spawn')).submit(use, *job)",
    "process": "multiprocessing.get_context('spawn').Process(target=use, args=job, daemon=True).start()",
    "subprocess": "await asyncio.create_subprocess_shell(script(*job))",
    "grandchild": "subprocess.run(f'({script(*job)}) &', shell=True)",
    "daemon": "subprocess.run(['setsid', '-f', 'env', '-i', 'sh', '-c', 'trap \"\" TERM; ' + script(*job)])",
    "exit hook": "atexit.register(use, *job[:2], 3)",
}
ENDINGS = ["await work.wait()", "await work.wait(1.5)", "await work.wait(1.5); raise OSError"]

USERS = """
    import atexit
    from concurrent import futures

    def use(resource, token, times):
        for _ in range(times):
            note("use", resource, token)
            time.sleep(0.05)

    async def use_in_task(resource, token, times):
        for _ in range(times):
            note("use", resource, token)
            await asyncio.sleep(0.05)

    async def ignore_cancellation(*job):
        try:
            await use_in_task(*job)
        finally:
            await use_in_task(*job)

    def tick(resource, token, times):
        note("use", resource, token)
        if times:
            asyncio.get_running_loop().call_later(0.05, tick, resource, token, times - 1)

    def script(resource, token, times):
        return f"for n in $(seq {times}); do echo use {resource} {token} ann >>events; sleep 0.05; done"
"""


def worker(seed: int) -> str:
    """Four consecutive seeds have every kind of leftover between them."""
    draw = random.Random(seed)
    kinds = list(LEFTOVERS)[seed % 4 :: 4] + draw.sample(list(LEFTOVERS), 2)
    lines = ["async def consume(work):", "    note('start', work.resource, work.token)"]
    for kind in draw.sample(kinds, len(kinds)):
        lines += [f"    job = work.resource, work.token, {draw.choice([40, 2000, 2000])}", f"    {LEFTOVERS[kind]}"]
    lines += [f"    {ENDINGS[seed % len(ENDINGS)]}", "if __name__ == '__main__':", "    rebalanser.run(consume)"]
    return "\n".join(lines)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_leftover_uses_a_resource_after_its_next_owner_has_begun(group: Group, sandbox: Sandbox, seed: int) -> None:
    draw = random.Random(-seed)
    group.add("a", "b")
    group.join("ann", sandbox.script(USERS, worker(seed)), "--multiplex", stop_timeout="3s")
    until(lambda: len({resource for _, resource, _, _ in sandbox.events("use")}) == 2)

    # This owner begins within milliseconds, whereas a Python script that has to start would hide an overlap.
    begin = 'echo "taken $REBALANSER_RESOURCE $REBALANSER_TOKEN bob" >>events; exec sleep 1000'
    time.sleep(draw.uniform(0, 2))
    group.join("bob", ["sh", "-c", begin])
    until(lambda: sandbox.events("taken"))
    time.sleep(draw.uniform(0.5, 2))
    group.call("drain", "ann").check_returncode()
    until(lambda: len({resource for _, resource, _, _ in sandbox.events("taken")}) == 2)
    time.sleep(1)

    # A resource that has failed on ann moves at once, and does not return within this test.
    taken = set()
    for event, resource, _, _ in sandbox.events():
        if event == "taken":
            taken.add(resource)
        assert event != "use" or resource not in taken, worker(seed)
