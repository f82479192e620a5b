package main

import (
	"maps"
	"slices"
	"testing"
	"time"
)

func TestPercentilesAreOfTheSortedDelays(t *testing.T) {
	var delays []time.Duration
	for ms := 1000; ms >= 0; ms-- {
		delays = append(delays, time.Duration(ms)*time.Millisecond)
	}
	if got := percentiles(delays); !maps.Equal(got, map[string]float64{"p50": 500, "p99": 990, "p999": 999}) {
		t.Error(got)
	}
	if got := percentiles(nil); len(got) > 0 {
		t.Error(got)
	}
}

func TestMessagesWithoutKeysStayOnAPartitionFor64KiB(t *testing.T) {
	l := load{partitions: 100, size: 1024}
	for sent, want := range map[int]int32{0: 0, 63: 0, 64: 1, 6399: 99, 6400: 0} {
		if got := l.stickyPartition(sent); got != want {
			t.Errorf("message %d goes to %d", sent, got)
		}
	}
}

func TestDueTimesAreShuffledAndKeepTheRate(t *testing.T) {
	waits := shuffledWaits(1000, 100_000)
	if slices.IsSorted(waits) {
		t.Error("they are in order")
	}
	slices.Sort(waits)
	for n, wait := range waits {
		if wait != time.Duration(n/100)*time.Millisecond {
			t.Fatalf("message %d waits %v", n, wait)
		}
	}
}

func TestEveryProducerOfAZoneWritesEveryPartitionOnceInATurn(t *testing.T) {
	l := load{partitions: 100, zones: 3}
	seen := make(map[[2]int]bool)
	for sent := range 300 {
		producer, partition := l.inTurn(sent)
		seen[[2]int{producer, int(partition)}] = true
	}
	if len(seen) != 300 {
		t.Error(len(seen))
	}
}
