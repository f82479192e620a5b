"""The Avro schema of a type. It is read off pydantic's JSON Schema, which has one form for every kind of class."""

import re
from typing import Any

from pydantic import TypeAdapter
from pydantic.json_schema import GenerateJsonSchema
from pydantic_core.core_schema import WithDefaultSchema

_Node = dict[str, Any]

_SYMBOL = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PRIMITIVES = {"null": "null", "boolean": "boolean", "integer": "long", "number": "double", "string": "string"}
_FORMATS: dict[str, Any] = {
    "binary": "bytes",
    "date": {"type": "int", "logicalType": "date"},
    "time": {"type": "long", "logicalType": "time-micros"},
    "date-time": {"type": "long", "logicalType": "timestamp-micros"},
    "uuid": {"type": "string", "logicalType": "uuid"},
}
_DEFAULTS: dict[str, tuple[type, ...]] = {
    "null": (type(None),),
    "boolean": (bool,),
    "long": (int,),
    "double": (int, float),
    "string": (str,),
}


class _WithEmptyDefaults(GenerateJsonSchema):
    """Other factories are not called, since each call may give another value."""

    def get_default_value(self, schema: WithDefaultSchema) -> Any:
        factory: Any = schema.get("default_factory")
        return factory() if factory in (list, dict, set, frozenset, tuple) else super().get_default_value(schema)


def derive(adapter: TypeAdapter[Any], namespace: str) -> Any:
    root = adapter.json_schema(mode="serialization", schema_generator=_WithEmptyDefaults)
    name = root.get("title", "Value")
    return _Deriver(root.get("$defs", {}), namespace).type_of(root, name, name)


class _Deriver:
    def __init__(self, definitions: dict[str, _Node], namespace: str) -> None:
        self._definitions, self._prefix = definitions, f"{namespace}." if namespace else ""
        self._named: dict[str, _Node] = {}

    def type_of(self, node: _Node, place: str, name: str = "") -> Any:
        """`place` is for errors. Only a class has a `name`."""
        if "$ref" in node:
            name = node["$ref"].rpartition("/")[2]
            return self.type_of(self._definitions[name], name, name)
        if branches := node.get("anyOf") or node.get("oneOf"):
            return self._union([self.type_of(branch, place) for branch in branches], place)
        kind = node.get("type")
        symbols = node.get("enum", ()) if kind == "string" else ()
        if name and ("properties" in node or (symbols and all(map(_SYMBOL.fullmatch, symbols)))):
            return self._class(node, self._prefix + re.sub(r"\W", "_", name))
        if isinstance(kind, list):
            return self._union([self.type_of(node | {"type": one}, place) for one in kind], place)
        if kind == "array" and node.get("items") and "prefixItems" not in node:
            return {"type": "array", "items": self.type_of(node["items"], place)}
        if kind == "object" and isinstance(values := node.get("additionalProperties"), dict):
            return {"type": "map", "values": self.type_of(values, place)}
        if kind in _PRIMITIVES:
            return _FORMATS.get(re.sub(r"\d$", "", node.get("format", "")), _PRIMITIVES[kind])  # as in uuid4
        raise TypeError(f"{place} has no form in Avro: give it a narrower type, or give serde.avro a schema")

    def _union(self, branches: list[Any], place: str) -> Any:
        by_kind: dict[str, Any] = {}
        for branch in branches:
            for one in branch if isinstance(branch, list) else [branch]:
                kind = one if isinstance(one, str) else one.get("name", one["type"])
                if by_kind.setdefault(kind, one) != one and kind not in self._named:
                    raise TypeError(f"{place} has two types that are both {kind} in Avro: keep one, or give a schema")
        union = sorted(by_kind.values(), key=lambda one: one != "null")
        return union if len(union) > 1 else union[0]

    def _class(self, node: _Node, name: str) -> Any:
        """Its definition where it is first used, and its name after that."""
        if name in self._named:
            return name
        named = self._named[name] = {"type": "record" if "properties" in node else "enum", "name": name}
        if "properties" in node:
            named["fields"] = [self._field(field, one, name) for field, one in node["properties"].items()]
        else:
            named["symbols"] = node["enum"]
        return named

    def _field(self, name: str, node: _Node, record: str) -> _Node:
        field = {"name": name, "type": self.type_of(node, f"{record}.{name}")}
        branches = field["type"] if isinstance(field["type"], list) else [field["type"]]
        fitting = [one for one in branches if "default" in node and self._fits(node["default"], one)]
        if fitting:
            field["default"] = node["default"]
            # A union's default has its first type.
            if len(branches) > 1:
                field["type"] = [fitting[0], *(one for one in branches if one is not fitting[0])]
        return field

    def _fits(self, default: object, kind: Any) -> bool:
        """Whether a default means the same in Avro as in JSON. The schema leaves out any other."""
        if isinstance(kind, str) and kind not in self._named:
            return type(default) in _DEFAULTS.get(kind, ())
        if isinstance(kind, list):
            return self._fits(default, kind[0])
        kind = self._named[kind] if isinstance(kind, str) else kind
        match kind["type"], default:
            case "enum", str():
                return default in kind["symbols"]
            case "array", list(items):
                return all(self._fits(one, kind["items"]) for one in items)
            case "map", dict(entries):
                return all(self._fits(one, kind["values"]) for one in entries.values())
        return False
