package geminga

import (
	"sync"
	"time"
)

// A reader hands out the child of a split only after its parent, up to the cut. The child's stream is open meanwhile, so its start
// position is fixed and its window bounds what waits.

// askPositionEvery is how often a reader asks for its position until it has passed the cut of the segment's last split. The last
// messages before a cut may be omitted, or be no messages.
const askPositionEvery = 100 * time.Millisecond

// addSource adds a segment's source, after that of its parent if the feed has both.
func (f *feed) addSource(l *layout, segment uint32) *source {
	s := &source{segment: segment, feed: f, wake: newSignal(), mu: new(sync.Mutex)}
	if split := l.splits[segment]; split != nil && f.isReader {
		for _, parent := range f.sources {
			if parent.segment == split.Parent {
				s.parent, s.parentCut = parent, split.Cut
			}
		}
	}
	f.sources = append(f.sources, s)
	return s
}

// waitsForParent is called under the feed's lock.
func (s *source) waitsForParent() bool {
	if s.parent != nil && !s.parent.waitsForParent() && s.parent.hasPassed(s.parentCut) {
		s.parent = nil
	}
	return s.parent != nil
}

// hasPassed reports whether nothing below this offset will be handed out any more.
func (s *source) hasPassed(offset uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h := s.firstQueued(); h != nil {
		return h.offset >= offset
	}
	return s.ended || s.position >= offset
}

// askPosition is called under the source's lock, for an open stream.
func (s *consuming) askPosition(now instant) (due instant) {
	if !s.feed.isReader || s.source.position >= s.layout.lastCuts[s.segment] {
		return never
	}
	if now >= s.positionAt {
		s.positionAt = now.add(askPositionEvery)
		s.askForLife(now)
	}
	return s.positionAt
}
