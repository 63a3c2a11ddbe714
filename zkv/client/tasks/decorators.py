"""`app.task`. Its overloads let type checkers see the arguments of `enqueue`, which lack the task's transaction."""

from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Self, TypeAlias, TypeVar, Unpack, overload

from zkv.client.tasks.definitions import AppTasks, TaskArguments
from zkv.client.tasks.task import AsyncTask, Task
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction

R = TypeVar("R")
_Awaited: TypeAlias = Coroutine[Any, Any, R]


class _Decorator:
    def __init__(self, tasks: AppTasks, options: TaskArguments) -> None:
        self._tasks = tasks
        self._options = options

    def _apply(self, kind: Callable[..., Any], function: Callable[..., Any] | None, options: TaskArguments) -> Any:
        if function is None:
            return type(self)(self._tasks, self._options | options)
        return kind(self._tasks.add(function, self._options | options))


class TaskDecorator(_Decorator):
    """Makes a Task of a function. The first two overloads are for a first parameter that takes any object."""

    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[object, P], _Awaited[R]], /) -> Task[..., R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[object, P], R], /) -> Task[..., R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[AsyncTransaction, P], _Awaited[R]], /) -> Task[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[Transaction, P], R], /) -> Task[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, _Awaited[R]], /) -> Task[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> Task[P, R]: ...
    @overload
    def __call__(self, /, **options: Unpack[TaskArguments]) -> Self: ...
    def __call__(self, function: Callable[..., Any] | None = None, /, **options: Unpack[TaskArguments]) -> Any:
        return self._apply(Task, function, options)


class AsyncTaskDecorator(_Decorator):
    """Makes an AsyncTask of a function."""

    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[object, P], _Awaited[R]], /) -> AsyncTask[..., R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[object, P], R], /) -> AsyncTask[..., R]: ...
    @overload
    def __call__[**P, R](
        self, function: Callable[Concatenate[AsyncTransaction, P], _Awaited[R]], /
    ) -> AsyncTask[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[Concatenate[Transaction, P], R], /) -> AsyncTask[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, _Awaited[R]], /) -> AsyncTask[P, R]: ...
    @overload
    def __call__[**P, R](self, function: Callable[P, R], /) -> AsyncTask[P, R]: ...
    @overload
    def __call__(self, /, **options: Unpack[TaskArguments]) -> Self: ...
    def __call__(self, function: Callable[..., Any] | None = None, /, **options: Unpack[TaskArguments]) -> Any:
        return self._apply(AsyncTask, function, options)
