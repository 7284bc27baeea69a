// Extract, transform, load in two steps, both in transactions, while members come and go. Meant for brokers that are killed meanwhile (scenarios/under-kills).
package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	etlPartitions = 6
	etlMembers    = 2
	// How long it may take until everything has arrived, once nothing is written any more.
	etlPatience = 3 * time.Minute
)

// etl has everything in it once and in order for a reader with read_committed: what is written to the first topic arrives in the third one, each value transformed twice.
func (s *suite) etl(lasting time.Duration) {
	s.test(fmt.Sprintf("records of %v go through two groups and three topics once and in order", lasting), func() {
		topics := []string{s.topic("etl-extracted", etlPartitions), s.topic("etl-transformed", etlPartitions), s.topic("etl-loaded", etlPartitions)}
		working, stop := context.WithCancel(context.Background())
		defer stop()
		var members sync.WaitGroup
		outcomes := map[string]*atomic.Int64{"committed": {}, "aborted": {}, "replaced": {}, "error": {}}
		for step, group := range []string{s.prefix + "-transform", s.prefix + "-load"} {
			for member := range etlMembers {
				members.Go(func() {
					comeAndGo(working, &copier{bootstrap: s.bootstrap, id: fmt.Sprint(group, "-", member), group: group, input: topics[step], output: topics[step+1], aborted: 0.1,
						options: shortTimeouts(kgo.CooperativeStickyBalancer()), transform: transformed, say: func(outcome string, _ any) { outcomes[outcome].Add(1) }})
				})
			}
		}
		written, failed := make(chan []int, 1), make(chan error, 1)
		go func() {
			ends, err := s.extract(topics[0], lasting)
			if err != nil {
				failed <- err
				return
			}
			written <- ends
		}()
		reader := s.loaded(topics[2])
		defer reader.client.Close()
		for reader.wanted = nil; reader.wanted == nil; reader.read(200 * time.Millisecond) {
			select {
			case reader.wanted = <-written:
			case err := <-failed:
				panic(err)
			default:
			}
		}
		for patience := time.Now().Add(etlPatience); !reader.complete(); reader.read(200 * time.Millisecond) {
			check(time.Now().Before(patience), "in %v only %v of %v have arrived", etlPatience, reader.next, reader.wanted)
		}
		stop()
		members.Wait()
		// A record that is there twice would come now, at the latest.
		reader.readToEnd(s)
		check(reader.complete(), "%v have arrived, and %v are written", reader.next, reader.wanted)
		fmt.Printf("   franz-go: %v records, %d transactions committed, %d aborted, %d sessions replaced\n", reader.next,
			outcomes["committed"].Load(), outcomes["aborted"].Load(), outcomes["replaced"].Load())
	})
	fmt.Printf("%d passed, %d failed\n", s.passed, s.failed)
}

func transformed(value []byte) []byte { return append([]byte("+"), value...) }

// comeAndGo lets a member of a group leave it every few seconds, and come back.
func comeAndGo(working context.Context, c *copier) {
	for working.Err() == nil {
		life, leave := context.WithTimeout(working, time.Duration(5+rand.Intn(10))*time.Second)
		if err := c.run(life); err != nil {
			c.say("error", err)
		}
		leave()
	}
}

// extract writes numbers to each partition, and says how many.
func (s *suite) extract(topic string, lasting time.Duration) ([]int, error) {
	client, err := newClient(kgo.SeedBrokers(s.bootstrap...), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ends, failed := make([]int, etlPartitions), kgo.AbortingFirstErrPromise(client)
	for end := time.Now().Add(lasting); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		for partition := range ends {
			client.Produce(context.Background(), &kgo.Record{Partition: int32(partition), Value: strconv.AppendInt(nil, int64(ends[partition]), 10)}, failed.Promise())
			ends[partition]++
		}
	}
	return ends, failed.Err()
}

// loaded reads the last topic as it grows. The number that comes next in each partition is known.
type loaded struct {
	client       *kgo.Client
	topic        string
	next, wanted []int
	offsets      [etlPartitions]int64
}

func (s *suite) loaded(topic string) *loaded {
	starts := map[int32]kgo.Offset{}
	for partition := range int32(etlPartitions) {
		starts[partition] = kgo.NewOffset().AtStart()
	}
	client, err := newClient(kgo.SeedBrokers(s.bootstrap...), kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: starts}), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond), kgo.MetadataMinAge(50*time.Millisecond), kgo.MetadataMaxAge(time.Second))
	must(err)
	return &loaded{client: client, topic: topic, next: make([]int, etlPartitions)}
}

func (l *loaded) read(patience time.Duration) {
	soon, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	fetches := l.client.PollFetches(soon)
	for _, failed := range fetches.Errors() {
		check(errors.Is(failed.Err, context.DeadlineExceeded) || kerr.IsRetriable(failed.Err), "partition %d: %v", failed.Partition, failed.Err)
	}
	fetches.EachRecord(func(record *kgo.Record) {
		l.offsets[record.Partition] = record.Offset + 1
		if record.Attrs.IsControl() {
			return
		}
		wanted := "++" + strconv.Itoa(l.next[record.Partition])
		check(string(record.Value) == wanted, "partition %d, offset %d: %s where %s comes next", record.Partition, record.Offset, record.Value, wanted)
		l.next[record.Partition]++
	})
}

func (l *loaded) complete() bool { return fmt.Sprint(l.next) == fmt.Sprint(l.wanted) }

// readToEnd reads up to the last stable offsets of this moment.
func (l *loaded) readToEnd(s *suite) {
	var ends map[int32]int64
	s.eventually("the ends of the last topic are told", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), deadline)
		defer cancel()
		offsets, err := s.admin.ListCommittedOffsets(ctx, l.topic)
		if err != nil || offsets.Error() != nil {
			return false
		}
		ends = map[int32]int64{}
		for partition, end := range offsets[l.topic] {
			ends[partition] = end.Offset
		}
		return len(ends) == etlPartitions
	})
	s.eventually("the last topic is read to its ends", func() bool {
		l.read(100 * time.Millisecond)
		for partition, end := range ends {
			if l.offsets[partition] < end {
				return false
			}
		}
		return true
	})
}
