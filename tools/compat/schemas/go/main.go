// Confluent's Go serializers as an agent of ../serializers.py.
package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"

	"compat/connection"

	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type request struct {
	URL, CA, User, Password, Format, Topic string
	Schema                                 schemaregistry.SchemaInfo
	Descriptors, Encoded                   []byte
	Value                                  json.RawMessage
}

type order struct {
	Customer struct {
		Name string `avro:"name" json:"name"`
	} `avro:"customer" json:"customer"`
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func (r request) message() proto.Message {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(r.Descriptors, &set))
	return dynamicpb.NewMessage(must(must(protodesc.NewFiles(&set)).FindFileByPath("order.proto")).Messages().ByName("Order"))
}

func (r request) encode(client schemaregistry.Client) ([]byte, error) {
	if r.Format == "PROTOBUF" {
		message := r.message()
		check(protojson.Unmarshal(r.Value, message))
		return must(protobuf.NewSerializer(client, serde.ValueSerde, protobuf.NewSerializerConfig())).Serialize(r.Topic, message)
	}
	var value order
	check(json.Unmarshal(r.Value, &value))
	must(client.Register(r.Topic+"-value", r.Schema, false))
	latest := *serde.NewSerializerConfig()
	latest.AutoRegisterSchemas, latest.UseLatestVersion = false, true
	if r.Format == "AVRO" {
		return must(avrov2.NewSerializer(client, serde.ValueSerde, &avrov2.SerializerConfig{SerializerConfig: latest})).Serialize(r.Topic, &value)
	}
	config := jsonschema.SerializerConfig{SerializerConfig: latest, EnableValidation: true}
	return must(jsonschema.NewSerializer(client, serde.ValueSerde, &config)).Serialize(r.Topic, &value)
}

func (r request) decode(client schemaregistry.Client) (value order) {
	switch r.Format {
	case "PROTOBUF":
		message := r.message()
		check(must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig())).DeserializeInto(r.Topic, r.Encoded, message))
		check(json.Unmarshal(must(protojson.Marshal(message)), &value))
	case "AVRO":
		check(must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig())).DeserializeInto(r.Topic, r.Encoded, &value))
	default:
		config := jsonschema.NewDeserializerConfig()
		config.EnableValidation = true
		check(must(jsonschema.NewDeserializer(client, serde.ValueSerde, config)).DeserializeInto(r.Topic, r.Encoded, &value))
	}
	return value
}

func (r request) respond() (response map[string]any) {
	defer func() {
		if cause := recover(); cause != nil {
			response = map[string]any{"error": fmt.Sprint(cause)}
		}
	}()
	config := schemaregistry.NewConfigWithBasicAuthentication(r.URL, r.User, r.Password)
	tls := must(connection.TLS(map[string]string{"security.protocol": "SSL", "ssl.ca.location": r.CA}))
	config.HTTPClient = &http.Client{Transport: &http.Transport{TLSClientConfig: tls}}
	defer config.HTTPClient.CloseIdleConnections()
	client := must(schemaregistry.NewClient(config))
	if r.Encoded == nil {
		return map[string]any{"result": must(r.encode(client))}
	}
	return map[string]any{"result": r.decode(client).Customer.Name}
}

func main() {
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var next request
		check(input.Decode(&next))
		check(json.NewEncoder(os.Stdout).Encode(next.respond()))
	}
}
