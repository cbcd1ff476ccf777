// franz-go's registry client, with hamba/avro and protocompile; see "Serializers" in ../../README.md.
package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"

	"github.com/bufbuild/protocompile"
	"github.com/hamba/avro/v2"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"millstream/clients/lines"
)

const guidHeader = "__value_schema_id"

type schemaFile struct{ Name, Text string }

type topic struct {
	Type              sr.SchemaType
	Schema, Reference schemaFile
	Indexes           []int
	Value             json.RawMessage
}

// Avro's encoder needs integers, which untyped JSON does not have.
type order struct {
	Address map[string]any `avro:"address"`
	Counts  map[string]int `avro:"counts"`
	State   string         `avro:"state"`
	Note    *string        `avro:"note"`
	Lines   []struct {
		Item     string `avro:"item"`
		Quantity int    `avro:"quantity"`
	} `avro:"lines"`
}

var (
	plan struct {
		Bootstrap, Registry string
		Count               int
		Topics              map[string]topic
	}
	ctx     = context.Background()
	framing sr.ConfluentHeader
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func connect(options ...kgo.Opt) (*kgo.Client, *sr.Client) {
	login := scram.Auth{User: lines.User, Pass: lines.Password}.AsSha512Mechanism()
	options = append(options, kgo.SeedBrokers(plan.Bootstrap), kgo.DialTLSConfig(lines.TLS()), kgo.SASL(login))
	// The default client gives up after 5 s, which a busy machine can exceed.
	patient := &http.Client{Transport: &http.Transport{TLSClientConfig: lines.TLS(), ForceAttemptHTTP2: true}}
	registry := must(sr.NewClient(sr.URLs(plan.Registry), sr.HTTPClient(patient), sr.BasicAuth(lines.User, lines.Password)))
	return must(kgo.NewClient(options...)), registry
}

func (t topic) avroSchema() avro.Schema {
	names := &avro.SchemaCache{}
	must(avro.ParseWithCache(t.Reference.Text, "", names))
	return must(avro.ParseWithCache(t.Schema.Text, "", names))
}

func (t topic) protoFile() protoreflect.FileDescriptor {
	files := map[string]string{t.Schema.Name: t.Schema.Text, t.Reference.Name: t.Reference.Text}
	resolver := &protocompile.SourceResolver{Accessor: protocompile.SourceAccessorFromMap(files)}
	compiler := protocompile.Compiler{Resolver: protocompile.WithStandardImports(resolver)}
	return must(compiler.Compile(ctx, t.Schema.Name))[0]
}

func (t topic) newMessage() proto.Message {
	message := t.protoFile().Messages().Get(t.Indexes[0])
	for _, index := range t.Indexes[1:] {
		message = message.Messages().Get(index)
	}
	return dynamicpb.NewMessage(message)
}

func (t topic) encode() []byte {
	switch t.Type {
	case sr.TypeAvro:
		var value order
		check(json.Unmarshal(t.Value, &value))
		return must(avro.Marshal(t.avroSchema(), value))
	case sr.TypeProtobuf:
		message := t.newMessage()
		check(protojson.Unmarshal(t.Value, message))
		return must(proto.Marshal(message))
	}
	return t.Value
}

func (t topic) decode(data []byte) json.RawMessage {
	switch t.Type {
	case sr.TypeAvro:
		var value any
		check(avro.Unmarshal(t.avroSchema(), data, &value))
		return must(json.Marshal(value))
	case sr.TypeProtobuf:
		message := t.newMessage()
		check(proto.Unmarshal(data, message))
		return must(protojson.Marshal(message))
	}
	return data
}

// deserialize uses only the record and the registry's answers.
func deserialize(registry *sr.Client, record *kgo.Record) json.RawMessage {
	framed := record.Value
	for _, header := range record.Headers {
		if header.Key == guidHeader {
			framed = slices.Concat(header.Value, record.Value)
		}
	}
	id, guid, data, err := framing.DecodeIDOrGUID(framed)
	check(err)
	var schema sr.Schema
	if guid == "" {
		schema = must(registry.SchemaByID(ctx, id))
	} else {
		schema = must(registry.SchemaByGUID(ctx, guid)).Schema
	}
	reference := schema.References[0]
	text := must(registry.SchemaTextByVersion(ctx, reference.Subject, reference.Version))
	found := topic{Type: schema.Type, Schema: schemaFile{"main", schema.Schema}, Reference: schemaFile{reference.Name, text}}
	if schema.Type == sr.TypeProtobuf {
		found.Indexes, data, err = framing.DecodeIndex(data, 8)
		check(err)
	}
	return found.decode(data)
}

func write() {
	// kafkajs has no codec for the default, Snappy.
	client, registry := connect(kgo.ProducerBatchCompression(kgo.GzipCompression()))
	defer client.Close()
	for name, t := range plan.Topics {
		part := must(registry.CreateSchema(ctx, t.Reference.Name, sr.Schema{Type: t.Type, Schema: t.Reference.Text}))
		references := []sr.SchemaReference{{Name: part.Subject, Subject: part.Subject, Version: part.Version}}
		schema := sr.Schema{Type: t.Type, Schema: t.Schema.Text, References: references}
		stored := must(registry.CreateSchema(ctx, name+"-value", schema))
		data, prefix := t.encode(), must(framing.AppendEncode(nil, stored.ID, t.Indexes))
		headers := []kgo.RecordHeader{{Key: guidHeader, Value: must(framing.AppendEncodeGUID(nil, stored.GUID, t.Indexes))}}
		check(client.ProduceSync(ctx,
			&kgo.Record{Topic: name, Key: []byte(lines.User + "-id"), Value: append(prefix, data...)},
			&kgo.Record{Topic: name, Key: []byte(lines.User + "-guid"), Value: data, Headers: headers},
		).FirstErr())
	}
}

func read() {
	client, registry := connect(kgo.ConsumeTopics(slices.Collect(maps.Keys(plan.Topics))...))
	defer client.Close()
	for count := 0; count < plan.Count; {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			line := map[string]any{"topic": record.Topic, "key": string(record.Key), "value": deserialize(registry, record)}
			check(json.NewEncoder(os.Stdout).Encode(line))
			count++
		}
	}
}

// compile does the work of protoc for the other languages. All Protobuf topics have the same files.
func compile() {
	for _, t := range plan.Topics {
		if t.Type != sr.TypeProtobuf {
			continue
		}
		file, set := t.protoFile(), &descriptorpb.FileDescriptorSet{}
		for index := range file.Imports().Len() {
			set.File = append(set.File, protodesc.ToFileDescriptorProto(file.Imports().Get(index).FileDescriptor))
		}
		set.File = append(set.File, protodesc.ToFileDescriptorProto(file))
		fmt.Print(base64.StdEncoding.EncodeToString(must(proto.Marshal(set))))
		return
	}
}

func main() {
	check(json.NewDecoder(os.Stdin).Decode(&plan))
	map[string]func(){"write": write, "read": read, "compile": compile}[os.Args[1]]()
}
