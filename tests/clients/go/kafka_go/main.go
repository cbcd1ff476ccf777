// kafka-go (segmentio) with the verbs of ../../README.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/segmentio/kafka-go/sasl/plain"
	"github.com/segmentio/kafka-go/sasl/scram"

	"millstream/clients/lines"
)

var codecs = map[string]kafka.Compression{
	"gzip":   kafka.Gzip,
	"snappy": kafka.Snappy,
	"lz4":    kafka.Lz4,
	"zstd":   kafka.Zstd,
}

func mechanism() sasl.Mechanism {
	switch lines.Mechanism {
	case "":
		return nil
	case "PLAIN":
		return plain.Mechanism{Username: lines.User, Password: lines.Password}
	}
	algorithms := map[string]scram.Algorithm{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login, err := scram.Mechanism(algorithms[lines.Mechanism], lines.User, lines.Password)
	if err != nil {
		log.Fatal(err)
	}
	return login
}

// The partition that the line names, by way of a header that is not sent.
func chosen(message kafka.Message, _ ...int) int { return message.WriterData.(int) }

func produce(bootstrap, topic, compression string, records []lines.Line, told *lines.Acknowledged) error {
	writer := &kafka.Writer{
		Addr:         kafka.TCP(bootstrap),
		Topic:        topic,
		Balancer:     kafka.BalancerFunc(chosen),
		Compression:  codecs[compression],
		RequiredAcks: kafka.RequireAll,
		BatchTimeout: 5 * time.Millisecond,
		BatchSize:    500,
		MaxAttempts:  200,
	}
	for start := 0; start < len(records); start += 500 {
		step := records[start:min(start+500, len(records))]
		messages := make([]kafka.Message, len(step))
		for at, l := range step {
			messages[at] = kafka.Message{Key: l.Key, Value: l.Value, WriterData: int(l.Partition)}
		}
		if err := writer.WriteMessages(context.Background(), messages...); err != nil {
			return err
		}
		told.Add(len(step))
	}
	return writer.Close()
}

func write(message kafka.Message, out *lines.Writer) error {
	return out.Write(lines.Line{
		Partition: int32(message.Partition), Offset: message.Offset, Key: message.Key, Value: message.Value,
	})
}

func consume(limit context.Context, bootstrap, topic string, count int, out *lines.Writer) error {
	partitions, err := kafka.LookupPartitions(limit, "tcp", bootstrap, topic)
	if err != nil {
		return err
	}
	messages := make(chan kafka.Message)
	for _, partition := range partitions {
		reader := kafka.NewReader(kafka.ReaderConfig{
			Brokers: []string{bootstrap}, Topic: topic, Partition: partition.ID, MaxBytes: 10e6,
		})
		go func() {
			for {
				message, err := reader.ReadMessage(limit)
				if err != nil {
					return
				}
				messages <- message
			}
		}()
	}
	for read := 0; read < count; read++ {
		select {
		case message := <-messages:
			if err := write(message, out); err != nil {
				return err
			}
		case <-limit.Done():
			return fmt.Errorf("only %d of %d records within 60 s", read, count)
		}
	}
	return nil
}

func join(ended context.Context, bootstrap, topic, group string, out *lines.Writer) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers:           []string{bootstrap},
		GroupID:           group,
		Topic:             topic,
		StartOffset:       kafka.FirstOffset,
		MaxBytes:          10e6,
		SessionTimeout:    6 * time.Second,
		HeartbeatInterval: time.Second,
		RebalanceTimeout:  6 * time.Second,
	})
	for ended.Err() == nil {
		message, err := reader.FetchMessage(ended)
		if err != nil {
			continue
		}
		batch := []kafka.Message{message}
		for len(batch) < 200 && reader.Stats().QueueLength > 0 {
			if message, err = reader.FetchMessage(ended); err != nil {
				break
			}
			batch = append(batch, message)
		}
		for _, message := range batch {
			if err := write(message, out); err != nil {
				return err
			}
		}
		if err := out.Flush(); err != nil {
			return err
		}
		// What was not committed comes again.
		if err := reader.CommitMessages(context.Background(), batch...); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
	return reader.Close()
}

func main() {
	// Readers connect with the default dialer, and writers with the default transport.
	kafka.DefaultDialer.TLS, kafka.DefaultDialer.SASLMechanism = lines.TLS(), mechanism()
	transport := kafka.DefaultTransport.(*kafka.Transport)
	transport.TLS, transport.SASL = lines.TLS(), mechanism()
	lines.Client{Produce: produce, Consume: consume, Join: join}.Main()
}
