package geminga

import (
	"context"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// memory bounds the bytes of a producer's unanswered messages.
type memory struct {
	free  *semaphore.Weighted
	limit int64
	// used is for the metrics.
	used atomic.Int64
}

func newMemory(limit int) *memory {
	return &memory{free: semaphore.NewWeighted(int64(limit)), limit: int64(limit)}
}

func (m *memory) tryAcquire(bytes int64) bool {
	if !m.free.TryAcquire(bytes) {
		return false
	}
	m.used.Add(bytes)
	return true
}

// acquire reports whether it got the bytes before ctx ended.
func (m *memory) acquire(ctx context.Context, bytes int64) bool {
	if m.free.Acquire(ctx, bytes) != nil {
		return false
	}
	m.used.Add(bytes)
	return true
}

func (m *memory) release(bytes int64) {
	m.used.Add(-bytes)
	m.free.Release(bytes)
}
