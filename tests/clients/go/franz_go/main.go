// franz-go with the verbs of ../../README.md.
package main

import (
	"context"
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"millstream/clients/lines"
)

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

func newClient(options ...kgo.Opt) (*kgo.Client, error) {
	if config := lines.TLS(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	login := scram.Auth{User: lines.User, Pass: lines.Password}
	switch lines.Mechanism {
	case "PLAIN":
		options = append(options, kgo.SASL(plain.Auth{User: lines.User, Pass: lines.Password}.AsMechanism()))
	case "SCRAM-SHA-256":
		options = append(options, kgo.SASL(login.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		options = append(options, kgo.SASL(login.AsSha512Mechanism()))
	}
	return kgo.NewClient(options...)
}

func produce(bootstrap, topic, compression string, records []lines.Line, told *lines.Acknowledged) error {
	client, err := newClient(
		kgo.SeedBrokers(bootstrap),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[compression]),
		kgo.ProducerLinger(5*time.Millisecond),
		kgo.RecordDeliveryTimeout(120*time.Second),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	var lock sync.Mutex
	var failed error
	delivered := func(_ *kgo.Record, err error) {
		if err == nil {
			told.Add(1)
			return
		}
		lock.Lock()
		defer lock.Unlock()
		failed = err
	}
	for _, l := range records {
		record := &kgo.Record{Topic: topic, Partition: l.Partition, Key: l.Key, Value: l.Value}
		client.Produce(context.Background(), record, delivered)
	}
	if err := client.Flush(context.Background()); err != nil {
		return err
	}
	return failed
}

func write(fetches kgo.Fetches, out *lines.Writer) int {
	fetches.EachRecord(func(r *kgo.Record) {
		_ = out.Write(lines.Line{Partition: r.Partition, Offset: r.Offset, Key: r.Key, Value: r.Value})
	})
	return fetches.NumRecords()
}

func consume(limit context.Context, bootstrap, topic string, count int, out *lines.Writer) error {
	isolation := kgo.ReadUncommitted()
	if lines.ReadsCommitted() {
		isolation = kgo.ReadCommitted()
	}
	client, err := newClient(
		kgo.FetchIsolationLevel(isolation),
		kgo.SeedBrokers(bootstrap),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	for read := 0; read < count; {
		fetches := client.PollFetches(limit)
		if errors := fetches.Errors(); len(errors) > 0 {
			return fmt.Errorf("after %d of %d records: %v", read, count, errors[0].Err)
		}
		read += write(fetches, out)
	}
	return nil
}

func join(ended context.Context, bootstrap, topic, group string, out *lines.Writer) error {
	options := []kgo.Opt{
		kgo.SeedBrokers(bootstrap),
		kgo.ConsumerGroup(group),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(),
		// A commit that a rebalance came before would be of the new generation, and may go back.
		kgo.BlockRebalanceOnPoll(),
		kgo.SessionTimeout(6 * time.Second),
		kgo.HeartbeatInterval(time.Second),
	}
	if os.Getenv("GROUP_PROTOCOL") == "consumer" {
		options = append(options, kgo.ServerSideBalancer())
	}
	client, err := newClient(options...)
	if err != nil {
		return err
	}
	defer client.CloseAllowingRebalance()
	for ended.Err() == nil {
		write(client.PollRecords(ended, 200), out)
		if err := out.Flush(); err != nil {
			return err
		}
		// What was not committed comes again.
		if err := client.CommitUncommittedOffsets(context.Background()); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
		client.AllowRebalance()
	}
	return nil
}

func transact(bootstrap, topic string) (lines.Steps, error) {
	client, err := newClient(
		kgo.SeedBrokers(bootstrap),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.TransactionalID(topic),
		kgo.TransactionTimeout(10*time.Minute),
	)
	ctx := context.Background()
	return lines.Steps{
		"begin": func(int32, []byte) error { return client.BeginTransaction() },
		"send": func(partition int32, value []byte) error {
			record := &kgo.Record{Topic: topic, Partition: partition, Key: value, Value: value}
			return client.ProduceSync(ctx, record).FirstErr()
		},
		"commit": func(int32, []byte) error { return client.EndTransaction(ctx, kgo.TryCommit) },
		"abort":  func(int32, []byte) error { return client.EndTransaction(ctx, kgo.TryAbort) },
	}, err
}

func main() {
	lines.Client{Produce: produce, Consume: consume, Join: join, Transact: transact}.Main()
}
