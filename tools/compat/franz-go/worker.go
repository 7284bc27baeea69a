// A share consumer of scenarios/queue_kill.py, which defines its log.
package main

import (
	"errors"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// work consumes until standard input is closed.
func (s *suite) work(name, queue, path string) {
	log, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	must(err)
	write := func(event string, records []*kgo.Record) {
		words := []string{name, event}
		for _, record := range records {
			words = append(words, string(record.Key))
		}
		_, err := log.WriteString(strings.Join(words, " ") + "\n")
		must(err)
	}
	member := s.joinQueue(queue)
	defer member.Close()
	for running := untilClosed(); running.Err() == nil; {
		write("poll", nil)
		records := member.poll(time.Second)
		accepted := slices.DeleteFunc(slices.Clone(records), func(record *kgo.Record) bool { return decide(record) != kgo.AckAccept })
		write("delivered", records)
		write("accepting", accepted)
		for _, record := range records {
			record.Ack(decide(record))
		}
		outcomes := map[int32]error{}
		for _, result := range member.flush() {
			outcomes[result.Partition] = errors.Join(outcomes[result.Partition], result.Err)
		}
		write("confirmed", slices.DeleteFunc(accepted, func(record *kgo.Record) bool {
			err, isKnown := outcomes[record.Partition]
			return !isKnown || err != nil
		}))
	}
}

func decide(record *kgo.Record) kgo.AckStatus {
	switch value := string(record.Value); {
	case value == "reject":
		return kgo.AckReject
	case value == "release", value == "retry" && record.DeliveryCount() == 1:
		return kgo.AckRelease
	}
	return kgo.AckAccept
}
