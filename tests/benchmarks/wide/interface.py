"""What the jobs and the interfaces share: a task, and the way in which an interface runs one."""

import dataclasses
from collections.abc import Callable, Iterable

# The clock stops before an answer is read, so an interface formats it in a generator.
Answer = Iterable[str]


@dataclasses.dataclass
class Task:
    """One sample of a job. Each job in jobs.py says what its fields mean."""

    name: str
    expected: list[str]
    items: list[str] = dataclasses.field(default_factory=list)
    text: str = ""
    number: int = 0
    # For a write: reads its effect back, which then counts as the answer.
    effect: Callable[[], Answer] | None = None


class Interface:
    """A way to call the cluster. It has a method for each job that it offers, which takes the task."""

    name = ""

    def offers(self, job: str) -> bool:
        return hasattr(self, job)

    def prepare(self, job: str, task: Task) -> Callable[[], Answer]:
        """Returns the part that is timed."""
        return lambda: getattr(self, job)(task) or ()

    def other_cpu_seconds(self) -> float:
        """The CPU time of a client that is neither this process nor a child that has ended."""
        return 0.0

    def close(self) -> None:
        """Ends its connections and processes."""
