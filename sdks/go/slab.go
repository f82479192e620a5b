package geminga

// slabItemsMax items share one allocation.
const slabItemsMax = 64

// slab allocates the items of one delivery together. An item keeps its neighbours alive, so a slab never serves two deliveries.
type slab[T any] struct {
	free []T
	// expected is the number of items that may still be asked for, beyond the free ones.
	expected int
}

// next returns a zero item. A nil slab allocates each by itself.
func (s *slab[T]) next() *T {
	if s == nil {
		return new(T)
	}
	if len(s.free) == 0 {
		s.free = make([]T, min(max(s.expected, 1), slabItemsMax))
		s.expected -= len(s.free)
	}
	item := &s.free[0]
	s.free = s.free[1:]
	return item
}
