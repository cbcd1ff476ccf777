// librdkafka 1.9, which confluent-kafka-go brings along, with the verbs of ../../README.md.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/confluentinc/confluent-kafka-go/kafka"

	"millstream/clients/lines"
)

func withLogin(settings kafka.ConfigMap) *kafka.ConfigMap {
	for name, variable := range map[string]string{
		"security.protocol":        "LOGIN_PROTOCOL",
		"sasl.mechanism":           "LOGIN_MECHANISM",
		"sasl.username":            "LOGIN_USER",
		"sasl.password":            "LOGIN_PASSWORD",
		"ssl.ca.location":          "LOGIN_AUTHORITY",
		"ssl.certificate.location": "LOGIN_CERTIFICATE",
		"ssl.key.location":         "LOGIN_KEY",
	} {
		if value := os.Getenv(variable); value != "" {
			settings[name] = value
		}
	}
	return &settings
}

func produce(bootstrap, topic, compression string, records []lines.Line, told *lines.Acknowledged) error {
	producer, err := kafka.NewProducer(withLogin(kafka.ConfigMap{
		"bootstrap.servers":  bootstrap,
		"compression.type":   compression,
		"enable.idempotence": true,
		"linger.ms":          5,
	}))
	if err != nil {
		return err
	}
	defer producer.Close()
	failed := make(chan error, 1)
	go func() {
		var first error
		for range records {
			message := (<-producer.Events()).(*kafka.Message)
			if message.TopicPartition.Error == nil {
				told.Add(1)
			} else if first == nil {
				first = message.TopicPartition.Error
			}
		}
		failed <- first
	}()
	for _, l := range records {
		partition := kafka.TopicPartition{Topic: &topic, Partition: l.Partition}
		message := kafka.Message{TopicPartition: partition, Key: l.Key, Value: l.Value}
		producer.ProduceChannel() <- &message
	}
	return <-failed
}

func open(bootstrap, group string) (*kafka.Consumer, error) {
	return kafka.NewConsumer(withLogin(kafka.ConfigMap{
		"bootstrap.servers":  bootstrap,
		"group.id":           group,
		"enable.auto.commit": false,
		"auto.offset.reset":  "earliest",
	}))
}

// read writes what comes within some time.
func read(consumer *kafka.Consumer, out *lines.Writer) (int, error) {
	count := 0
	for count < 200 {
		message, err := consumer.ReadMessage(200 * time.Millisecond)
		if fault, ok := err.(kafka.Error); ok && fault.Code() == kafka.ErrTimedOut {
			break
		} else if err != nil {
			return count, err
		}
		place := message.TopicPartition
		line := lines.Line{
			Partition: place.Partition, Offset: int64(place.Offset), Key: message.Key, Value: message.Value,
		}
		if err := out.Write(line); err != nil {
			return count, err
		}
		count++
	}
	return count, out.Flush()
}

func consume(limit context.Context, bootstrap, topic string, count int, out *lines.Writer) error {
	consumer, err := open(bootstrap, "unused: partitions are assigned")
	if err != nil {
		return err
	}
	defer consumer.Close()
	metadata, err := consumer.GetMetadata(&topic, false, 20_000)
	if err != nil {
		return err
	}
	var partitions []kafka.TopicPartition
	for _, partition := range metadata.Topics[topic].Partitions {
		place := kafka.TopicPartition{Topic: &topic, Partition: partition.ID, Offset: kafka.OffsetBeginning}
		partitions = append(partitions, place)
	}
	if err := consumer.Assign(partitions); err != nil {
		return err
	}
	for have := 0; have < count; {
		some, err := read(consumer, out)
		if err != nil || limit.Err() != nil {
			return fmt.Errorf("after %d of %d records: %v", have, count, err)
		}
		have += some
	}
	return nil
}

func join(ended context.Context, bootstrap, topic, group string, out *lines.Writer) error {
	consumer, err := open(bootstrap, group)
	if err != nil {
		return err
	}
	defer consumer.Close()
	if err := consumer.Subscribe(topic, nil); err != nil {
		return err
	}
	for ended.Err() == nil {
		some, err := read(consumer, out)
		if err != nil {
			return err
		}
		if some > 0 {
			// What was not committed comes again.
			if _, err := consumer.Commit(); err != nil {
				fmt.Fprintln(os.Stderr, err)
			}
		}
	}
	return nil
}

func main() {
	lines.Client{Produce: produce, Consume: consume, Join: join}.Main()
}
