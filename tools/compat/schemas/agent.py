"""Confluent's Python serializers as an agent of serializers.py."""

import json
import sys
import traceback
from base64 import b64decode, b64encode
from typing import Any

from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, avro, json_schema, protobuf
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import descriptor_pb2, json_format, message_factory  # type: ignore[import-untyped]


def respond(request: dict[str, Any], client: Any) -> str:
    context, value = SerializationContext(request["topic"], MessageField.VALUE), request["value"]
    serializer: Any
    deserializer: Any
    if request["format"] == "PROTOBUF":
        order = message_factory.GetMessages(descriptor_pb2.FileDescriptorSet.FromString(b64decode(request["descriptors"])).file)["shop.Order"]
        serializer, deserializer = protobuf.ProtobufSerializer(order, client), protobuf.ProtobufDeserializer(order, None, client)
        value = json_format.ParseDict(value, order())
    elif request["format"] == "AVRO":
        serializer, deserializer = avro.AvroSerializer(client, Schema.from_dict(request["schema"])), avro.AvroDeserializer(client)
    else:
        serializer = json_schema.JSONSerializer(Schema.from_dict(request["schema"]), client)
        deserializer = json_schema.JSONDeserializer(None, schema_registry_client=client)
    if "encoded" not in request:
        return b64encode(serializer(value, context)).decode()
    decoded = deserializer(b64decode(request["encoded"]), context)
    return decoded["customer"]["name"] if isinstance(decoded, dict) else decoded.customer.name


for request in map(json.loads, sys.stdin):
    config = {"url": request["url"], "ssl.ca.location": request["ca"], "basic.auth.user.info": f"{request['user']}:{request['password']}"}
    try:
        with SchemaRegistryClient(config) as client:
            response = {"result": respond(request, client)}
    except Exception:  # noqa: BLE001 - the driver reports it
        response = {"error": traceback.format_exc(-3)}
    print(json.dumps(response), flush=True)
