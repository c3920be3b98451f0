"""Calls and sessions leave nothing behind. QUORATE_LONG=1: a million calls and ten thousand sessions."""

import asyncio
import gc
import os
import pathlib
import sys

CALLS, SESSIONS = (1_000_000, 10_000) if os.environ.get("QUORATE_LONG") else (30_000, 300)
AT_ONCE = 100
# Less than 17 bytes a call, or 1.6 kB a session, in the long run.
MOST_MIB = 16
# Large enough that leaking every fourth value exceeds the limit.
VALUE_BYTES = max(256, 5 * MOST_MIB * 2**20 // CALLS)


def resident_mib():
    gc.collect()
    pages = int(pathlib.Path("/proc/self/statm").read_text().split()[1])
    return pages * os.sysconf("SC_PAGE_SIZE") / 2**20


def test_memory_stays_as_it_was(run):
    async def work(client):
        await client.put("a", b"x" * VALUE_BYTES)

        async def calls(count):
            for _ in range(count // AT_ONCE):
                await asyncio.gather(*(client.get("a") for _ in range(AT_ONCE)))

        async def sessions(count):
            async def one():
                async with client.session(ttl=30) as session:
                    assert session.is_valid

            for _ in range(count // AT_ONCE):
                await asyncio.gather(*(one() for _ in range(AT_ONCE)))

        await calls(CALLS // 5)
        await sessions(AT_ONCE)
        before = resident_mib()
        objects = sys.getallocatedblocks()
        await calls(CALLS)
        after_calls = resident_mib()
        await sessions(SESSIONS)
        after = resident_mib()
        print(f"{CALLS} calls, {SESSIONS} sessions: {before:.1f}, {after_calls:.1f}, {after:.1f} MiB")
        assert after < before + MOST_MIB
        # Leaks of small objects barely show in the resident size.
        assert sys.getallocatedblocks() - objects < CALLS // 10

    run(work, within=1_200)
