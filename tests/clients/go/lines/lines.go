// Package lines has what the Go clients share: the verbs and the line format of ../../README.md.
package lines

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"time"
)

// Line is one record; []byte is base64 in Go's JSON.
type Line struct {
	Partition int32  `json:"p"`
	Offset    int64  `json:"o"`
	Key       []byte `json:"k"`
	Value     []byte `json:"v"`
}

// Client is what each client does for the verbs.
type Client struct {
	// Produce has every line of the file acknowledged and counted.
	Produce func(bootstrap, topic, compression string, records []Line, told *Acknowledged) error
	// Consume writes the first count records.
	Consume func(ctx context.Context, bootstrap, topic string, count int, out *Writer) error
	// Join works as a member of a group until ctx ends, and then leaves.
	Join func(ctx context.Context, bootstrap, topic, group string, out *Writer) error
	// Transact makes a transactional producer.
	Transact func(bootstrap, topic string) (Steps, error)
}

// Steps has a function for each step of the verb transact.
type Steps map[string]func(number int32, value []byte) error

func (steps Steps) run() error {
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		var name, value string
		var number int32
		// Most steps have fewer words.
		_, _ = fmt.Sscan(input.Text(), &name, &number, &value)
		if err := steps[name](number, []byte(value)); err != nil {
			return err
		}
		fmt.Println("done")
	}
	return nil
}

// ReadsCommitted says whether Consume has to skip open and aborted transactions.
func ReadsCommitted() bool { return os.Getenv("ISOLATION") == "read_committed" }

// Main runs the verb of the command line.
func (client Client) Main() {
	if err := client.run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (client Client) run(args []string) error {
	out := &Writer{buffer: bufio.NewWriter(os.Stdout)}
	defer out.Flush()
	switch args[0] {
	case "produce":
		records, err := read(args[4])
		if err != nil {
			return err
		}
		told := &Acknowledged{}
		err = client.Produce(args[1], args[2], args[3], records, told)
		fmt.Fprintln(os.Stderr, "acked", told.count)
		return err
	case "consume":
		count, err := strconv.Atoi(args[3])
		if err != nil {
			return err
		}
		limit, cancel := context.WithTimeout(context.Background(), 60*time.Second)
		defer cancel()
		return client.Consume(limit, args[1], args[2], count, out)
	case "transact":
		steps, err := client.Transact(args[1], args[2])
		if err != nil {
			return err
		}
		return steps.run()
	case "join":
		ended, end := context.WithCancel(context.Background())
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			end()
		}()
		return client.Join(ended, args[1], args[2], args[3], out)
	}
	return fmt.Errorf("no verb: %s", args[0])
}

func read(path string) ([]Line, error) {
	input, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer input.Close()
	var records []Line
	for lines := json.NewDecoder(bufio.NewReader(input)); lines.More(); {
		var line Line
		if err := lines.Decode(&line); err != nil {
			return nil, err
		}
		records = append(records, line)
	}
	return records, nil
}

// Acknowledged counts acknowledgements and tells the driver.
type Acknowledged struct {
	lock  sync.Mutex
	count int
}

// Add counts more of them.
func (told *Acknowledged) Add(count int) {
	told.lock.Lock()
	defer told.lock.Unlock()
	before := told.count
	told.count += count
	if before/500 != told.count/500 {
		fmt.Fprintln(os.Stderr, "acked", told.count)
	}
}

// Writer writes consumed records to stdout.
type Writer struct {
	lock   sync.Mutex
	buffer *bufio.Writer
}

// Write takes one record.
func (out *Writer) Write(line Line) error {
	text, err := json.Marshal(line)
	if err != nil {
		return err
	}
	out.lock.Lock()
	defer out.lock.Unlock()
	_, err = out.buffer.Write(append(text, '\n'))
	return err
}

// Flush shows the driver what was written: before it is committed.
func (out *Writer) Flush() error {
	out.lock.Lock()
	defer out.lock.Unlock()
	return out.buffer.Flush()
}
