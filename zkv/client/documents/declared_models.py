"""The models that a client has declared for each collection.

They serve only migrations, and the refusal of models that do not fit together. No result of a call depends on them.

A declaration counts even if its handle is gone. A class that is defined again replaces the earlier one.
"""

import re
import sys
from collections.abc import Hashable
from typing import Any, Final

from zkv.core.client.codecs.annotations import annotations_of
from zkv.core.formats import tenants

_NAMESAKES_MAX: Final = 8  # a function can make another class of one name for each request; the latest ones count


class CollectionModels:
    """Each `Declaration` of one collection. One stays after its handle is gone, and a repeated one counts once.

    `models` is another object after each change of the models, so that its users can cache what follows from it.
    """

    def __init__(self) -> None:
        self._declared: dict[tuple[Any, Hashable], Any] = {}
        self.models: tuple[Any, ...] = ()
        self.checked: object = None  # the last `models` that fit together
        self.readers: set[Any] = set()  # the classes among those that must not write

    def add(self, new: Any, options: Hashable) -> None:
        """Register a declaration. It replaces those of a class that was defined again, or that had another tag."""
        model, tag = new.mapping.model, new.mapping.tag
        if self._declared.pop((model, options), None) is not None:
            self._declared[model, options] = new
            return
        earlier = list(self._declared.items())  # a copy, because other threads can open collections
        namesakes = [*dict.fromkeys(old for (old, _), _ in earlier if old is not model and _name(old) == _name(model))]
        ended = [old for old in namesakes if _replaces(model, old)]
        ended += [old for old in namesakes if old not in ended][: 1 - _NAMESAKES_MAX]
        for key, old in earlier:
            if key[0] in ended or (key[0] is model and old.mapping.tag != tag):
                self._declared.pop(key, None)
        self._declared[model, options] = new
        self._list_models()

    def remove(self, refused: Any) -> None:
        """Forget a declaration."""
        for key in [key for key, one in list(self._declared.items()) if one is refused]:
            self._declared.pop(key, None)
        self._list_models()

    def _list_models(self) -> None:
        self.models = tuple({one.mapping.model: one for one in self.declarations()}.values())

    def declarations(self) -> list[Any]:
        """List all declarations, the latest one last."""
        return list(self._declared.values())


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
    return getattr(sys.modules.get(new.__module__), new.__qualname__, None) is new or _text(new) == _text(old)


def _name(model: Any) -> tuple[str, str]:
    return model.__module__, model.__qualname__


def _text(model: Any) -> str:
    """Describe the fields of a class, without the addresses of its functions."""
    defaults = [getattr(model, name, None) for name in ("__pydantic_fields__", "__dataclass_fields__")]
    defaults += [getattr(model, "__struct_defaults__", ()), getattr(getattr(model, "__struct_config__", 0), "tag", 0)]
    return re.sub(" at 0x[0-9a-f]+", "", repr([defaults, *map(annotations_of, model.__mro__)]))
