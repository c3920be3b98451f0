"""Programs that tests run as OS processes."""

import os
import pathlib
import signal
import subprocess
import sys

from test_worker import PATIENCE_S, eventually


class Programs:
    """Starts programs in one folder, with the cluster in their environment."""

    def __init__(self, folder: pathlib.Path, endpoints: list[str]) -> None:
        self.folder = folder
        self._environment = {**os.environ, "QUORATE_ENDPOINTS": ",".join(endpoints), "PYTHONUNBUFFERED": "1"}
        self._environment.pop("QUORATE_LOG", None)
        self._started: list[Program] = []

    def start(self, *command, **environment) -> "Program":
        log = self.folder / f"{len(self._started)}.log"
        self._started.append(Program(command, log, self._environment | environment))
        return self._started[-1]

    def python(self, source: str, *arguments, **environment) -> "Program":
        return self.start(sys.executable, "-c", source, *arguments, **environment)

    def end(self) -> None:
        for program in self._started:
            if program.process.poll() is None:
                # With its forks.
                os.killpg(program.process.pid, signal.SIGKILL)
            program.process.wait()
            program.process.stdin.close()
            print(program.output)


class Program:
    """A process whose standard output and error go to one file."""

    def __init__(self, command, log: pathlib.Path, environment: dict[str, str]) -> None:
        self._log = log
        with log.open("a") as file:
            files = {"stdin": subprocess.PIPE, "stdout": file, "stderr": file}
            self.process = subprocess.Popen(command, cwd=log.parent, env=environment, start_new_session=True, **files)

    @property
    def output(self) -> str:
        return self._log.read_text()

    def says(self, text: str) -> "Program":
        eventually(text, lambda: self.process.poll() is not None or text in self.output)
        assert text in self.output
        return self

    def result(self, code: int = 0) -> str:
        """Waits for its end, and returns its output."""
        assert self.process.wait(PATIENCE_S) == code
        return self.output
