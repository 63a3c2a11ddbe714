"""The models that an app has declared for each collection. `models.kinds` says what follows from them."""

import re
import sys
from collections.abc import Hashable
from typing import Any, Final, NamedTuple, Protocol
from weakref import WeakKeyDictionary

from zkv.core.formats import tenants

_NAMESAKES_MAX: Final = 8  # a function can make another class of one name for each request; the latest ones count


class DeclaredModel(NamedTuple):
    """A model, and the option `times` of its collection."""

    model: Any
    times: Any


class _Handle(Protocol):
    def learn(self, declared: tuple[DeclaredModel, ...]) -> None: ...


class CollectionModels:
    """The models that have been declared for one collection.

    A model stays here after the last collection object with it is gone. Otherwise the results of queries would depend
    on when Python's garbage collector runs.
    """

    def __init__(self) -> None:
        self._declared: dict[Any, DeclaredModel] = {}
        self._handles: WeakKeyDictionary[_Handle, None] = WeakKeyDictionary()

    def add(self, new: DeclaredModel, handle: _Handle) -> None:
        """Register a handle, and tell it the models. If its model is new, tell the other handles too."""
        told = [handle]
        self._handles[handle] = None
        if new.model not in self._declared:
            for old in [one for one in list(self._declared) if _replaces(new.model, one)]:
                self._declared.pop(old, None)
            for old in [one for one in list(self._declared) if _name(one) == _name(new.model)][: 1 - _NAMESAKES_MAX]:
                self._declared.pop(old, None)
            self._declared[new.model] = new
            told = [one for reference in self._handles.keyrefs() if (one := reference()) is not None]
        declared: tuple[DeclaredModel, ...] = ()
        while declared != tuple(self._declared.values()):  # another thread can add a model meanwhile
            declared = tuple(self._declared.values())
            for one in told:
                one.learn(declared)


class DeclaredModels:
    """The models that the apps and databases of one client have declared. The two forms of an app share them."""

    def __init__(self) -> None:
        self._by_collection: dict[Hashable, CollectionModels] = {}

    def of(self, collection: tuple[str, str], *, per_tenant: bool = False) -> CollectionModels:
        """Return those of the collection with this database and name. All tenants of an app have the same ones."""
        database, name = collection
        app = tenants.app_of_database(database)
        key = app, name, per_tenant or app != database
        return self._by_collection.get(key) or self._by_collection.setdefault(key, CollectionModels())


def models_of(client: object) -> DeclaredModels:
    """Return the declared models of a client."""
    models: DeclaredModels = vars(client).setdefault("_models", DeclaredModels())
    return models


def _replaces(new: Any, old: Any) -> bool:
    """Whether a class has taken the name of another, as in a notebook, or repeats it, as in a function."""
    if _name(new) != _name(old):
        return False
    return getattr(sys.modules.get(new.__module__), new.__qualname__, None) is new or _text(new) == _text(old)


def _name(model: Any) -> tuple[str, str]:
    return model.__module__, model.__qualname__


def _text(model: Any) -> str:
    """Describe the fields of a class, without the addresses of its functions."""
    defaults = [getattr(model, name, None) for name in ("__pydantic_fields__", "__dataclass_fields__")]
    defaults += [getattr(model, "__struct_defaults__", ()), getattr(getattr(model, "__struct_config__", 0), "tag", 0)]
    return re.sub(" at 0x[0-9a-f]+", "", repr([defaults, *(vars(one).get("__annotations__") for one in model.__mro__)]))
