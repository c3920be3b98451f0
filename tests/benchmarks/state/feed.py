"""Writes TOTAL words of 100 keys at RATE per second, each with the time at which it is due: feed.py TOTAL RATE"""

import sys
import time

total, rate = map(int, sys.argv[1:])
began = time.monotonic()
for number in range(total):
    due = began + number / rate
    time.sleep(max(0, due - time.monotonic()))
    print(f"w{number % 100:06}@{due}", flush=True)
