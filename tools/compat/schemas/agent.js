// Confluent's JavaScript serializers as an agent of serializers.py.
"use strict";

const fs = require("node:fs");
const https = require("node:https");
const readline = require("node:readline");
// The type check runs without the suite's packages.
const load = require("node:module").createRequire(__filename);
const confluent = load("@confluentinc/schemaregistry");
const protobuf = load("@bufbuild/protobuf");
const { FileDescriptorSetSchema } = load("@bufbuild/protobuf/wkt");

/**
 * @param {{ url: string, ca: string, user: string, password: string, format: string, topic: string, schema: object,
 *   descriptors: string, value: object, encoded?: string }} request
 * @returns {Promise<string>}
 */
async function respond({ url, ca, user, password, format, topic, schema, descriptors, value, encoded }) {
  const client = new confluent.SchemaRegistryClient({
    baseURLs: url.split(","),
    basicAuthCredentials: { credentialsSource: "USER_INFO", userInfo: `${user}:${password}` },
    createAxiosDefaults: { httpsAgent: new https.Agent({ ca: fs.readFileSync(ca) }), proxy: false },
  });
  /** @type {(role: string, config: object) => any} */
  const create = (role, config) => new confluent[format[0] + format.slice(1).toLowerCase() + role](client, confluent.SerdeType.VALUE, config);
  if (encoded) return (await create("Deserializer", { validate: true }).deserialize(topic, Buffer.from(encoded, "base64"))).customer.name;
  if (format !== "PROTOBUF") {
    await client.register(`${topic}-value`, schema, false);
    return (await create("Serializer", { useLatestVersion: true, validate: true }).serialize(topic, value)).toString("base64");
  }
  const registry = protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, Buffer.from(descriptors, "base64")));
  const message = protobuf.fromJson(registry.getMessage("shop.Order"), value);
  return (await create("Serializer", { autoRegisterSchemas: true, registry }).serialize(topic, message)).toString("base64");
}

readline.createInterface({ input: process.stdin }).on("line", async (line) => {
  console.log(JSON.stringify(await respond(JSON.parse(line)).then((result) => ({ result }), (error) => ({ error: error.stack }))));
});
