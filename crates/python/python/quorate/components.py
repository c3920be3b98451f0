"""Functions and classes as components: what a worker runs."""

import asyncio
import functools
import inspect
import itertools
import json
import traceback
import weakref
from collections.abc import AsyncIterable, Callable, Iterable, Iterator
from dataclasses import dataclass, field
from types import GeneratorType
from typing import Any, TypeVar, cast, overload

from quorate import _event_loop
from quorate._native import Message
from quorate.failures import Refuse, Retry, _CannotStart

_Function = TypeVar("_Function", bound=Callable[..., Any])
_ATTRIBUTE = "__quorate_component__"
_CONCURRENCY_MAX = 1_000


@dataclass(frozen=True)
class Send:
    """Something that is sent, with more than its data.

    Messages with equal keys stay in order, and go to the same instance. `port` says over which connections it goes. `position`
    is for sources: where to go on after it.
    """

    data: object
    key: str | bytes = ""
    port: str = "out"
    position: str | int | None = None

    def __init__(self, data: object, key: str | bytes = "", port: str = "out", position: str | int | None = None) -> None:
        # Faster than the generated one, which calls `object.__setattr__` for each field.
        fields = self.__dict__
        fields["data"], fields["key"], fields["port"], fields["position"] = data, key, port, position


_PLAIN_TYPES = frozenset({Send, str, bytes, dict, list, int, float})


@dataclass(frozen=True)
class Component:
    """What a worker runs under a name."""

    name: str
    function: Callable[..., Any]
    is_source: bool = False
    keeps_state: bool = False
    batch: int | None = None
    wait: float = 0.0
    concurrency: int = 1
    # For a built-in component: its entry in a components file. It may hold credentials.
    table: str | None = field(default=None, repr=False)

    @property
    def is_async(self) -> bool:
        """Whether its handler is an `async def`."""
        handle = getattr(self.function, "handle", None) if inspect.isclass(self.function) else self.function
        return inspect.iscoroutinefunction(handle) or inspect.isasyncgenfunction(handle)


@overload
def process(function: _Function) -> _Function: ...
@overload
def process(
    *, name: str | None = None, state: bool = False, batch: int | None = None, wait: float = 0.01, concurrency: int = 1
) -> Callable[[_Function], _Function]: ...
def process(
    function: _Function | None = None,
    *,
    name: str | None = None,
    state: bool = False,
    batch: int | None = None,
    wait: float = 0.01,
    concurrency: int = 1,
) -> _Function | Callable[[_Function], _Function]:
    """Makes a function that takes a message, or a class with a method `handle` that does, a process.

    What it yields, or returns, is sent on: text, bytes, a `Send`, or anything that JSON has. With `state`, `message.state` is
    what `message.save` saved last for the message's key, and each message counts once. With `batch` it gets a list of up to so
    many messages, collected for `wait` seconds. A parameter named `config` gets what the network says for the process.

    A process with `state` can `message.forget()` the value, and `message.set_timer(name, after=seconds)`: it is then called
    again for that key, with the name in `message.timer`.

    With `concurrency`, each instance of an `async` handler has up to that many calls in progress, each for another key.

    >>> import quorate
    >>> @quorate.process
    ... def words(message):
    ...     yield from message.text.split()
    >>> list(words(quorate.Message("to be")))
    ['to', 'be']
    """

    if state and batch is not None:
        raise ValueError("a batch process cannot keep state")
    if not isinstance(concurrency, int) or not 1 <= concurrency <= _CONCURRENCY_MAX:
        raise ValueError(f"concurrency must be an integer from 1 to {_CONCURRENCY_MAX}, and is {concurrency!r}")

    def mark(function: _Function) -> _Function:
        own = name or function.__name__
        component = Component(own, function, keeps_state=state, batch=batch, wait=wait, concurrency=concurrency)
        if concurrency > 1 and (batch is not None or not component.is_async):
            raise ValueError(f"concurrency needs an `async def` handler without `batch`; give {own} more `instances` instead")
        return attach(function, component)

    return mark if function is None else mark(function)


@overload
def source(function: _Function) -> _Function: ...
@overload
def source(*, name: str | None = None) -> Callable[[_Function], _Function]: ...
def source(function: _Function | None = None, *, name: str | None = None) -> _Function | Callable[[_Function], _Function]:
    """Makes a function that gives an iterable a source of messages.

    If it must go on elsewhere, the function is called again, and as many items are left out as were finished. With a parameter
    named `position` it is given the `Send.position` of the last finished item instead, and leaves them out itself.

    >>> import quorate
    >>> @quorate.source
    ... def numbers():
    ...     return range(100)
    """

    def mark(function: _Function) -> _Function:
        return attach(function, Component(name or function.__name__, function, is_source=True))

    return mark if function is None else mark(function)


def attach(function: _Function, component: Component) -> _Function:
    """Makes a function stand for a component."""
    setattr(function, _ATTRIBUTE, component)
    return function


def component_of(function: Callable[..., Any]) -> Component:
    """What `process` or `source` said of it."""
    component = getattr(function, _ATTRIBUTE, None)
    # Other decorators and subclasses take over the mark of what they change.
    if not isinstance(component, Component) or component.function is not function:
        raise TypeError(f"{function!r} is not a component: make @quorate.process or @quorate.source its outermost decorator")
    return component


def collect(components: Iterable[Component]) -> dict[str, Component]:
    """Components by their names, of which each may have one."""
    found: dict[str, Component] = {}
    for component in components:
        if found.setdefault(component.name, component) != component:
            raise ValueError(f"two components have the name {component.name!r}: give one another `name`")
    return found


def make_handler(component: Component, config: str) -> Callable[..., object]:
    """What the native worker calls with each message, or with a list of them."""
    if component.is_async:
        return _AsyncHandler(component, config).start
    handle = _instantiate(component, config)

    def call(given: Any) -> None:
        result = handle(given)
        if result is not None:
            sender = given[0] if component.batch else given
            for item in _sent(result):
                _send(sender, item)

    return call


class _AsyncHandler:
    """One instance of an async process. Its object is created, called and released on the event loop's thread."""

    def __init__(self, component: Component, config: str) -> None:
        self._component, self._config = component, config
        self._loop = _event_loop.shared()
        # Empty until the first call.
        self._made: list[Callable[[Any], Any]] = []
        self._in_call: dict[str, asyncio.Event] = {}
        weakref.finalize(self, self._loop.call_soon_threadsafe, self._made.clear)

    def start(self, given: Any, done: Callable[[BaseException | None], None]) -> Callable[[], object]:
        """Starts a call, and returns what cancels it."""
        return _event_loop.start(self._loop, functools.partial(self._call, given), done)

    def _make(self) -> None:
        # Concurrent first calls all ask for it.
        if not self._made:
            self._made.append(_instantiate(self._component, self._config))

    async def _call(self, given: Any) -> None:
        sender: Message = given[0] if self._component.batch else given
        key = sender.key or sender.id
        # A call that has timed out may still be cleaning up.
        while earlier := self._in_call.get(key):
            await earlier.wait()
        self._in_call[key] = asyncio.Event()
        try:
            if not self._made:
                await _event_loop.call_plainly(self._make)
            result = self._made[0](given)
            result = await result if inspect.isawaitable(result) else result
            if isinstance(result, AsyncIterable):
                async for item in result:
                    _send(sender, item)
            else:
                for item in _as_items(result):
                    _send(sender, item)
        finally:
            self._in_call.pop(key).set()


def _instantiate(component: Component, config: str) -> Callable[[Any], Any]:
    handle: Any = component.function
    if inspect.isclass(handle):
        try:
            made: Any = handle(**_asked(handle, config=json.loads(config)))
        except (Refuse, Retry):
            raise
        except BaseException as error:
            # The registry shows one short line.
            place = traceback.extract_tb(error.__traceback__)[-1]
            raise _CannotStart(f"{error!r} at {place.filename}:{place.lineno}") from error
        handle = made.handle
    asked = _asked(handle, config=json.loads(config))
    return functools.partial(handle, **asked) if asked else cast(Callable[[Any], Any], handle)


def _send(sender: Message, item: object) -> None:
    if isinstance(item, Send):
        sender.send(item.data, item.key, item.port)
    else:
        sender.send(item)


def open_source(component: Component, config: str, position: bytes | None) -> Iterator[tuple[Any, ...]]:
    """What the native worker iterates over: data, key, port and position."""
    # Empty: no item had a position.
    text = position.decode() if position else None
    asked = _asked(component.function, config=json.loads(config), position=text)
    items = _items(component.function(**asked))
    # Whoever does not ask for a position is repeated from its beginning.
    finished = 0 if "position" in asked else int(text or 0)
    for number, item in enumerate(itertools.islice(items, finished, None), finished + 1):
        sent = item if isinstance(item, Send) else Send(item)
        if "position" not in asked:
            text = str(number)
        elif sent.position is not None:
            text = str(sent.position)
        yield sent.data, sent.key, sent.port, text


def _asked(function: Callable[..., Any], **offered: object) -> dict[str, Any]:
    """Those that the function has parameters for."""
    parameters = inspect.signature(function).parameters
    return {name: value for name, value in offered.items() if name in parameters}


def _sent(given: Any) -> Iterable[Any]:
    """What a handler sends: all that it yields, or the one thing that it returns."""
    # The checks for abstract classes below take longer than many handlers.
    if type(given) in _PLAIN_TYPES:
        return (given,)
    if type(given) is GeneratorType and not given.gi_code.co_flags & inspect.CO_ITERABLE_COROUTINE:
        return given
    if inspect.isawaitable(given):
        given = _event_loop.wait(given)
    return _iterate(given) if isinstance(given, AsyncIterable) else _as_items(given)


def _as_items(given: Any) -> Iterable[Any]:
    if isinstance(given, Iterator):
        return given
    return () if given is None else (given,)


def _items(given: Any) -> Iterable[Any]:
    if inspect.isawaitable(given):
        given = _event_loop.wait(given)
    return _iterate(given) if isinstance(given, AsyncIterable) else given


def _iterate(items: AsyncIterable[Any]) -> Iterator[Any]:
    iterator, end = aiter(items), object()
    while (item := _event_loop.wait(anext(iterator, end))) is not end:
        yield item
