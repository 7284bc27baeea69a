// Share groups. The tests need the broker settings of queues/run.
package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

func (s *suite) queues() {
	s.test("a new share group receives new records", s.shareLatest)
	s.test("the next poll accepts records, with every codec", s.shareImplicit)
	s.test("records are renewed, accepted, rejected, and released up to the delivery limit", s.shareExplicit)
	s.test("a strict limit divides a batch, and closing releases records", s.shareStrict)
	s.test("transaction markers leave no lag", s.shareTransactions)
	s.test("a share group is described, and its offsets are deleted once it is empty", s.shareAdministration)
	fmt.Printf("%d passed, %d failed\n", s.passed, s.failed)
}

// shareMember consumes a topic in the share group of the same name.
type shareMember struct {
	*kgo.Client
	mutex   sync.Mutex
	results kgo.ShareAckResults
}

func (s *suite) joinQueue(name string, options ...kgo.Opt) *shareMember {
	member := &shareMember{}
	collect := func(_ *kgo.Client, results kgo.ShareAckResults) {
		member.mutex.Lock()
		defer member.mutex.Unlock()
		member.results = append(member.results, results...)
	}
	client, err := newClient(append(options, kgo.SeedBrokers(s.bootstrap...), kgo.ShareGroup(name), kgo.ConsumeTopics(name),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.ShareAckCallback(collect))...)
	must(err)
	member.Client = client
	return member
}

// poll returns no records after the timeout, and panics on any other error.
func (m *shareMember) poll(timeout time.Duration) []*kgo.Record {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	fetches := m.PollFetches(ctx)
	fetches.EachError(func(_ string, _ int32, err error) { check(errors.Is(err, context.DeadlineExceeded), "poll: %v", err) })
	return fetches.Records()
}

// receives expects values with their delivery counts, such as "a#1 b#2".
func (m *shareMember) receives(wanted string) (records []*kgo.Record) {
	var got []string
	for end := time.Now().Add(deadline); len(got) < len(strings.Fields(wanted)) && time.Now().Before(end); {
		for _, record := range m.poll(deadline) {
			records, got = append(records, record), append(got, fmt.Sprintf("%s#%d", record.Value, record.DeliveryCount()))
		}
	}
	check(strings.Join(got, " ") == wanted, "expected %s, got %v", wanted, got)
	return records
}

// flush returns the results of all acknowledgements since the last call.
func (m *shareMember) flush() (results kgo.ShareAckResults) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*deadline)
	defer cancel()
	must(m.FlushAcks(ctx))
	m.mutex.Lock()
	defer m.mutex.Unlock()
	results, m.results = m.results, nil
	return results
}

func (m *shareMember) commit(status kgo.AckStatus, records ...*kgo.Record) {
	m.MarkAcks(status, records...)
	results := m.flush()
	check(len(results) > 0 && results.Ok(), "acknowledgement results: %v", results)
}

// queue creates a topic, and a share group that starts at its beginning.
func (s *suite) queue(suffix string) string {
	name := s.topic(suffix, 1)
	s.eventually("the coordinator knows the topic", func() bool {
		altered, err := s.admin.AlterShareGroupOffsets(context.Background(), name, kadm.Offsets{name: {0: {Topic: name}}})
		must(err)
		return altered.Error() == nil
	})
	return name
}

// enqueue writes the words as one batch. Their keys make it worth compressing.
func (s *suite) enqueue(name, words, codec string) {
	client, err := newClient(kgo.SeedBrokers(s.bootstrap...), kgo.DefaultProduceTopic(name), kgo.ManualFlushing(), kgo.ProducerBatchCompression(compressions[codec]))
	must(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	var sent kgo.FirstErrPromise
	for _, word := range strings.Fields(words) {
		client.Produce(ctx, kgo.KeyStringRecord(strings.Repeat("k", 200), word), sent.Promise())
	}
	must(client.Flush(ctx))
	must(sent.Err())
}

// shareLags has the lag of each partition for which the group has an offset.
func (s *suite) shareLags(name string) (lags []int64) {
	groups, err := s.admin.DescribeShareGroupOffsets(context.Background(), name)
	must(errors.Join(err, groups[name].Err))
	for _, offset := range groups[name].Offsets[name] {
		lags = append(lags, offset.Lag)
	}
	return lags
}

func (s *suite) awaitFinished(name string, member *shareMember) {
	s.eventually("the lag is 0", func() bool {
		check(len(member.poll(200*time.Millisecond)) == 0, "unexpected delivery")
		lags := s.shareLags(name)
		return len(lags) == 1 && lags[0] == 0
	})
}

// shareLatest needs no settings, and its first share request is the consumer's.
func (s *suite) shareLatest() {
	name := s.topic("share-latest", 1)
	s.enqueue(name, "old", "none")
	member := s.joinQueue(name)
	defer member.Close()
	var records []*kgo.Record
	s.eventually("a record arrives", func() bool {
		s.enqueue(name, "new", "none")
		records = member.poll(500 * time.Millisecond)
		return len(records) > 0
	})
	check(string(records[0].Value) == "new", "expected a new record, got %s", records[0].Value)
	member.commit(kgo.AckAccept)
}

func (s *suite) shareImplicit() {
	name := s.queue("share-implicit")
	member := s.joinQueue(name)
	defer member.Close()
	for codec := range compressions {
		s.enqueue(name, "a "+codec, codec)
		member.receives("a#1 " + codec + "#1")
	}
	s.awaitFinished(name, member)
	must(member.flush().Error())
}

func (s *suite) shareExplicit() {
	name := s.queue("share-explicit")
	s.enqueue(name, "a b c", "none")
	member := s.joinQueue(name)
	defer member.Close()
	records := member.receives("a#1 b#1 c#1")
	member.commit(kgo.AckRenew)
	member.commit(kgo.AckReject, records[2])
	member.commit(kgo.AckAccept, records[0])
	member.commit(kgo.AckRelease, records[1])
	for count := 2; count <= 5; count++ {
		member.commit(kgo.AckRelease, member.receives(fmt.Sprint("b#", count))...)
	}
	s.awaitFinished(name, member)
}

func (s *suite) shareStrict() {
	name := s.queue("share-strict")
	s.enqueue(name, "a b c d e", "zstd")
	first := s.joinQueue(name, kgo.ShareMaxRecords(2), kgo.ShareMaxRecordsStrict())
	first.receives("a#1 b#1")[0].Ack(kgo.AckAccept)
	second := s.joinQueue(name)
	defer second.Close()
	second.receives("c#1 d#1 e#1")
	first.Close()
	second.receives("b#2")
	s.awaitFinished(name, second)
}

func (s *suite) shareTransactions() {
	name := s.queue("share-transactions")
	producer := s.transactor("share", patient)
	defer producer.Close()
	whole(producer, name, "aborted", 1, kgo.TryAbort)
	whole(producer, name, "committed", 1, kgo.TryCommit)
	member := s.joinQueue(name)
	defer member.Close()
	member.receives("aborted#1 committed#1")
	s.awaitFinished(name, member)
}

func (s *suite) shareAdministration() {
	name, ctx := s.queue("share-admin"), context.Background()
	s.enqueue(name, "a", "none")
	member := s.joinQueue(name)
	member.receives("a#1")
	groups, err := s.admin.DescribeShareGroups(ctx, name)
	must(err)
	check(groups[name].GroupState == "Stable" && len(groups[name].Members) == 1, "description: %+v", groups)
	_, err = s.admin.DeleteShareGroupOffsets(ctx, name, name)
	check(errors.Is(err, kerr.NonEmptyGroup), "expected NON_EMPTY_GROUP, got %v", err)
	member.Close()
	_, err = s.admin.DeleteShareGroupOffsets(ctx, name, name)
	must(err)
	check(len(s.shareLags(name)) == 0, "the group still has offsets")
}
