// sarama with the verbs of ../../README.md.
package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"

	"millstream/clients/lines"
)

var codecs = map[string]sarama.CompressionCodec{
	"none":   sarama.CompressionNone,
	"gzip":   sarama.CompressionGZIP,
	"snappy": sarama.CompressionSnappy,
	"lz4":    sarama.CompressionLZ4,
	"zstd":   sarama.CompressionZSTD,
}

// conversation is the SCRAM client that sarama leaves to its users.
type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, authorizationID string) error {
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	client, err := hashes[lines.Mechanism].NewClient(user, password, authorizationID)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}

func settings() *sarama.Config {
	config := sarama.NewConfig()
	// The earlier sarama has no constant for this version.
	config.Version, _ = sarama.ParseKafkaVersion("4.0.0")
	config.Metadata.Retry.Max, config.Metadata.Retry.Backoff = 200, 100*time.Millisecond
	config.Net.TLS.Config = lines.TLS()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	if login := &config.Net.SASL; lines.Mechanism != "" {
		login.Enable, login.Mechanism = true, sarama.SASLMechanism(lines.Mechanism)
		login.User, login.Password = lines.User, lines.Password
		login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
	}
	if lines.ReadsCommitted() {
		config.Consumer.IsolationLevel = sarama.ReadCommitted
	}
	return config
}

func producerSettings(compression string) *sarama.Config {
	config := settings()
	config.Net.MaxOpenRequests = 1
	config.Producer.Idempotent = true
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Compression = codecs[compression]
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Producer.Flush.Frequency = 5 * time.Millisecond
	config.Producer.Retry.Max, config.Producer.Retry.Backoff = 200, 100*time.Millisecond
	config.Producer.Return.Successes = true
	return config
}

func produce(bootstrap, topic, compression string, records []lines.Line, told *lines.Acknowledged) error {
	producer, err := sarama.NewAsyncProducer([]string{bootstrap}, producerSettings(compression))
	if err != nil {
		return err
	}
	go func() {
		for _, l := range records {
			producer.Input() <- &sarama.ProducerMessage{
				Topic: topic, Partition: l.Partition,
				Key: sarama.ByteEncoder(l.Key), Value: sarama.ByteEncoder(l.Value),
			}
		}
	}()
	for range records {
		select {
		case <-producer.Successes():
			told.Add(1)
		case failed := <-producer.Errors():
			return failed
		}
	}
	return producer.Close()
}

func write(message *sarama.ConsumerMessage, out *lines.Writer) error {
	return out.Write(lines.Line{
		Partition: message.Partition, Offset: message.Offset, Key: message.Key, Value: message.Value,
	})
}

func consume(limit context.Context, bootstrap, topic string, count int, out *lines.Writer) error {
	consumer, err := sarama.NewConsumer([]string{bootstrap}, settings())
	if err != nil {
		return err
	}
	defer consumer.Close()
	partitions, err := consumer.Partitions(topic)
	if err != nil {
		return err
	}
	messages := make(chan *sarama.ConsumerMessage)
	for _, partition := range partitions {
		reader, err := consumer.ConsumePartition(topic, partition, sarama.OffsetOldest)
		if err != nil {
			return err
		}
		go func() {
			for message := range reader.Messages() {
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

// member is what sarama calls with the partitions it is assigned.
type member struct{ out *lines.Writer }

func (member) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (member) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (m member) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case message, open := <-claim.Messages():
			if !open {
				return nil
			}
			if err := write(message, m.out); err != nil {
				return err
			}
			session.MarkMessage(message, "")
			if len(claim.Messages()) > 0 {
				continue
			}
			if err := m.out.Flush(); err != nil {
				return err
			}
			session.Commit()
		case <-session.Context().Done():
			// What was written and not yet committed: that happens when this returns.
			return m.out.Flush()
		}
	}
}

func join(ended context.Context, bootstrap, topic, group string, out *lines.Writer) error {
	config := settings()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Offsets.AutoCommit.Enable = false
	config.Consumer.Group.Session.Timeout = 6 * time.Second
	config.Consumer.Group.Heartbeat.Interval = time.Second
	client, err := sarama.NewConsumerGroup([]string{bootstrap}, group, config)
	if err != nil {
		return err
	}
	for ended.Err() == nil {
		// It returns at each rebalance, and when the coordinator is away.
		if err := client.Consume(ended, []string{topic}, member{out}); err != nil {
			fmt.Fprintln(os.Stderr, err)
			time.Sleep(100 * time.Millisecond)
		}
	}
	return client.Close()
}

func transact(bootstrap, topic string) (lines.Steps, error) {
	config := producerSettings("none")
	config.Producer.Transaction.ID = topic
	config.Producer.Transaction.Timeout = 10 * time.Minute
	producer, err := sarama.NewSyncProducer([]string{bootstrap}, config)
	return lines.Steps{
		"begin": func(int32, []byte) error { return producer.BeginTxn() },
		"send": func(partition int32, value []byte) error {
			bytes := sarama.ByteEncoder(value)
			message := &sarama.ProducerMessage{Topic: topic, Partition: partition, Key: bytes, Value: bytes}
			_, _, err := producer.SendMessage(message)
			return err
		},
		"offset": func(offset int32, _ []byte) error {
			offsets := map[string][]*sarama.PartitionOffsetMetadata{topic: {{Offset: int64(offset)}}}
			return producer.AddOffsetsToTxn(offsets, topic)
		},
		"commit": func(int32, []byte) error { return producer.CommitTxn() },
		"abort":  func(int32, []byte) error { return producer.AbortTxn() },
	}, err
}

func main() {
	lines.Client{Produce: produce, Consume: consume, Join: join, Transact: transact}.Main()
}
