// A copier that runs beside a scenario until its standard input is closed, as scenarios/copy_confluent.py.
package main

import (
	"context"
	"fmt"
	"math/rand"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// copier copies a topic into another one of as many partitions. What a poll returns is a transaction with the group's offsets, and a share of these is aborted by chance.
type copier struct {
	bootstrap     []string
	id, group     string
	input, output string
	aborted       float64
	options       []kgo.Opt
	transform     func(value []byte) []byte
	say           func(outcome string, what any)
}

// shortTimeouts lets a group recover quickly from killed members.
func shortTimeouts(balancer kgo.GroupBalancer) []kgo.Opt {
	return []kgo.Opt{kgo.Balancers(balancer), kgo.TransactionTimeout(10 * time.Second), kgo.SessionTimeout(6 * time.Second), kgo.HeartbeatInterval(500 * time.Millisecond),
		kgo.FetchMaxWait(100 * time.Millisecond), kgo.MetadataMinAge(50 * time.Millisecond), kgo.MetadataMaxAge(time.Second)}
}

// arguments: NAME GROUP INPUT OUTPUT ABORTED LOG
// With COPY_PROTOCOL (classic or consumer), the client uses that group protocol and its default timeouts and backoff.
func copyTopic(bootstrap []string, arguments []string) error {
	aborted, err := strconv.ParseFloat(arguments[4], 64)
	if err != nil {
		return err
	}
	log, err := os.Create(arguments[5])
	if err != nil {
		return err
	}
	defer log.Close()
	say := func(outcome string, what any) {
		fmt.Fprintln(log, outcome, strings.ReplaceAll(fmt.Sprint(what), "\n", " "))
	}
	var options []kgo.Opt
	switch os.Getenv("COPY_PROTOCOL") {
	case "":
		// Members of other makes share the group.
		options = shortTimeouts(kgo.RangeBalancer())
	case "consumer":
		options = []kgo.Opt{kgo.ServerSideBalancer()}
	}
	c := copier{bootstrap: bootstrap, id: arguments[0], group: arguments[1], input: arguments[2], output: arguments[3], aborted: aborted, options: options,
		transform: func(value []byte) []byte { return value }, say: say}
	return c.run(untilClosed())
}

// run copies until the context is done.
func (c *copier) run(closed context.Context) error {
	for closed.Err() == nil {
		session, err := newSession(append(c.options, kgo.SeedBrokers(c.bootstrap...), kgo.TransactionalID(c.id),
			kgo.ConsumerGroup(c.group), kgo.ConsumeTopics(c.input), kgo.DefaultProduceTopic(c.output), kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.RequireStableFetchOffsets(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
		if err != nil {
			return err
		}
		for err == nil && closed.Err() == nil {
			err = c.transact(closed, session)
		}
		session.Close()
		if err != nil {
			// What was open is ended by the next session, which has the same id.
			c.say("replaced", err)
		}
	}
	return nil
}

// transact copies what one poll returns. An error is for the session: it cannot go on.
func (c *copier) transact(closed context.Context, session *kgo.GroupTransactSession) error {
	soon, cancel := context.WithTimeout(closed, 100*time.Millisecond)
	records := session.PollRecords(soon, 100).Records()
	cancel()
	if len(records) == 0 {
		return nil
	}
	if err := session.Begin(); err != nil {
		return err
	}
	failed := kgo.AbortingFirstErrPromise(session.Client())
	for _, record := range records {
		session.Produce(context.Background(), &kgo.Record{Partition: record.Partition, Key: record.Key, Value: c.transform(record.Value)}, failed.Promise())
	}
	if err := failed.Err(); err != nil {
		c.say("error", err)
	}
	wanted := failed.Err() == nil && rand.Float64() >= c.aborted
	committed, err := session.End(context.Background(), kgo.TransactionEndTry(wanted))
	switch {
	case err != nil:
		return err
	case committed:
		c.say("committed", len(records))
	default:
		c.say("aborted", len(records))
	}
	return nil
}
