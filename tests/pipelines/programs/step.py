"""What every test component does with a message. Paths are relative to the scenario's directory.

A payload contains the label `@NUMBER@KEY@`. A process is named `NODE` or `NODE-TARGET`. For each message it appends
`PROCESS NUMBER` to `trace/NODE`, obeys the file `faults/NODE.NUMBER` if there is one (`hold`, `retry`, `refuse` or
`crash`), and forwards the payload unchanged. A stateful component also appends the number to the state of the key.

A component with timers does the same, and sets the timers `NUMBER` and, later, `never-NUMBER`. When the first fires it
cancels the second, removes the number from the state, forgets an empty state, and sends a label on the port `fired` for
each occurrence that it removed. A firing that finds none sends one too, so that it shows as an overcount.

A keeper branches on its state and does not always save. It sends a label on the port `fired` for each message that it accepts.

A batch command starts Python for every batch, so this module keeps its imports minimal.
"""

import time

POLL_S = 0.05


def label(data: bytes) -> tuple[int, str]:
    """The number and key of a payload."""
    _, number, key, _ = data.split(b"@", 3)
    return int(number), key.decode()


def step(process: str, number: int, directory: str = ".") -> str | None:
    """Traces a message, blocks while it is held, and returns the fault to inject."""
    node = process.split("-")[0]
    with open(f"{directory}/trace/{node}", "a") as trace:
        trace.write(f"{process} {number}\n")
    while True:
        try:
            with open(f"{directory}/faults/{node}.{number}") as file:
                fault = file.read()
        except FileNotFoundError:
            return None
        if fault != "hold":
            return fault
        time.sleep(POLL_S)


def delays_ms(number: int) -> dict[str, int]:
    """The timers of a message. Some outlast the beginning of an event."""
    delay = (0, 20, 300, 1500)[number % 4]
    return {str(number): delay, f"never-{number}": delay + 200}


def fire(timer: str, key: str, state: str) -> tuple[str, list[str], str]:
    """Returns the new state, the outputs, and the timer to cancel."""
    number = timer.removeprefix("never-")
    rest = "".join(f"{it} " for it in state.split() if it != number)
    return rest, [f"@{number}@{key}@"] * max(1, state.split().count(number)), f"never-{number}"


def decide(rule: str, number: int, state: str) -> tuple[str, bool]:
    """A keeper's new state, and whether it accepts the message. An empty state is forgotten, and an equal one is not saved."""
    if rule == "stock":
        items = int(state or 0)
        if number % 4 == 0:
            return str(items + 2), False
        return (str(items - 1), True) if items else (state, False)
    if rule == "unique":
        if number % 11 == 0:
            return "", False
        is_new = str(number % 3) not in state.split()
        return f"{state}{number % 3} " if is_new else state, is_new
    # A join: every third message is a right side, which the next odd one uses up.
    if number % 3 == 0:
        return str(number), False
    return "" if number % 2 else state, state != ""
