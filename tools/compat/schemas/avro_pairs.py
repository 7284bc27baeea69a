"""Random Avro schemas, and changes to them."""

import random
from typing import Any

DEFAULTS = {"null": None, "boolean": True, "int": 1, "long": 2, "float": 1.5, "double": 2.5, "bytes": "b", "string": "s"}


def kind_of(schema: Any) -> str:
    return schema if isinstance(schema, str) else "union" if isinstance(schema, list) else schema["type"]


def default_of(schema: Any) -> Any:
    match kind_of(schema):
        case "union":
            return default_of(schema[0])
        case "record":
            return {field["name"]: default_of(field["type"]) for field in schema["fields"]}
        case "enum":
            return schema["symbols"][0]
        case "fixed":
            return "f" * schema["size"]
        case kind:
            return (DEFAULTS | {"array": [], "map": {}})[kind]


def union(branches: list[Any]) -> list[Any]:
    """Without nested unions and repeated branches."""
    flat = [inner for branch in branches for inner in (branch if isinstance(branch, list) else [branch])]
    return list({branch if isinstance(branch, str) else branch.get("name", branch["type"]): branch for branch in flat}.values())


class Generator(random.Random):
    def pair(self) -> tuple[Any, Any]:
        """A reader and a writer. Some are recursive, and a few readers are invalid."""
        first = self.record(3) | {"namespace": "a.b"}
        second = self.changed(first)
        while kind_of(second) != "record" or second == first:
            second = self.changed(first)
        if self.random() < 0.3:
            for schema in (first, second):
                schema["fields"] = [*schema["fields"], {"name": "next", "type": self.sample(["null", schema["name"]], 2)}]
        reader, writer = self.sample([first, second], 2)
        if self.random() < 0.03:
            reader["fields"] = [*reader["fields"], {"name": "odd", "type": self.choice(["int", "boolean", "string"]), "default": default_of(self.schema(1))}]
        return reader, writer

    def name(self) -> str:
        return f"n{self.getrandbits(40):x}"

    def record(self, depth: int) -> dict[str, Any]:
        return {"fields": [self.field({"name": self.name()}, self.schema(depth - 1)) for _ in range(self.randint(1, 4))], "name": self.name(), "type": "record"}

    def field(self, names: dict[str, Any], schema: Any) -> dict[str, Any]:
        return {"type": schema} | names | self.choice([{}, {"doc": "d", "custom": [1]}, {"default": default_of(schema)}])

    def schema(self, depth: int) -> Any:
        match self.randrange(10 if depth > 0 else 6):
            case 0:
                return {"type": "enum", "name": self.name(), "symbols": self.sample("ABC", self.randint(1, 3))}
            case 1:
                return {"type": "fixed", "name": self.choice(["", "c."]) + self.name(), "size": self.randint(1, 2)}
            case 2:
                return self.choice([{"type": "string"}, {"type": "long", "logicalType": "timestamp-millis"}])
            case 6:
                return {"type": "array", "items": self.schema(depth - 1)}
            case 7:
                return {"type": "map", "values": self.schema(depth - 1)}
            case 8:
                return union([self.schema(depth - 1) for _ in range(self.randint(1, 3))])
            case 9:
                return self.record(depth)
            case _:
                return self.choice(list(DEFAULTS))

    def renamed(self, name: str) -> dict[str, Any]:
        options: list[dict[str, Any]] = [{"name": name}, {"name": self.name()}, {"name": self.name(), "aliases": [name]}]
        return self.choices(options, [30, 1, 3])[0]

    def changed(self, schema: Any) -> Any:
        if self.random() < 0.15:
            return self.choice([self.schema(1), self.choice(list(DEFAULTS)[2:]), union([self.schema(0), schema])])
        if isinstance(schema, list):
            return union([self.changed(branch) for branch in self.sample(schema, self.randint(1, len(schema)))])
        if isinstance(schema, str):
            return schema
        new = schema | {key: self.changed(schema[key]) for key in ("items", "values") if key in schema}
        if "name" in schema:
            new |= self.renamed(schema["name"]) | ({"namespace": "d"} if self.random() < 0.1 else {})
        if "fields" in schema:
            kept = [self.field(self.renamed(it["name"]), self.changed(it["type"])) for it in schema["fields"] if self.random() < 0.9]
            new["fields"] = kept + (self.record(1)["fields"][:1] if not kept or self.random() < 0.2 else [])
        if "symbols" in schema and self.random() < 0.5:
            new["symbols"] = self.sample("ABC", self.randint(1, 3))
            new |= self.choice([{}, {"default": new["symbols"][0]}])
        if "size" in schema and self.random() < 0.1:
            new["size"] += 1
        return new
