package geminga

// pageOffsets neighbouring offsets share a page.
const pageOffsets = 32

// index finds holds by their offsets, or by their job numbers. Most come and go in order, so the map is asked once for each page, not for each message.
type index struct {
	pages map[uint64]*page
	// last is the page that was used last, and spare an empty one.
	last, spare *page
	count       int
}

type page struct {
	number uint64
	count  int
	holds  [pageOffsets]*hold
}

func (x *index) page(number uint64) *page {
	if x.last == nil || x.last.number != number {
		x.last = x.pages[number]
	}
	return x.last
}

// get returns nil if nothing is held at the offset.
func (x *index) get(offset uint64) *hold {
	if p := x.page(offset / pageOffsets); p != nil {
		return p.holds[offset%pageOffsets]
	}
	return nil
}

// put returns the hold that it replaces, if any.
func (x *index) put(offset uint64, h *hold) (before *hold) {
	p := x.page(offset / pageOffsets)
	if p == nil {
		if p, x.spare = x.spare, nil; p == nil {
			p = new(page)
		}
		if x.pages == nil {
			x.pages = map[uint64]*page{}
		}
		p.number = offset / pageOffsets
		x.pages[p.number] = p
	}
	if before, p.holds[offset%pageOffsets] = p.holds[offset%pageOffsets], h; before == nil {
		p.count++
		x.count++
	}
	return before
}

func (x *index) remove(offset uint64) {
	p := x.page(offset / pageOffsets)
	if p == nil || p.holds[offset%pageOffsets] == nil {
		return
	}
	p.holds[offset%pageOffsets] = nil
	x.count--
	if p.count--; p.count == 0 {
		delete(x.pages, p.number)
		x.last, x.spare = nil, p
	}
}

// each visits the holds from first to last, in no order; visit may remove the one that it gets.
func (x *index) each(first, last uint64, visit func(*hold)) {
	within := func(p *page) {
		for i := 0; p != nil && p.count > 0 && i < pageOffsets; i++ {
			if h, offset := p.holds[i], p.number*pageOffsets+uint64(i); h != nil && first <= offset && offset <= last {
				visit(h)
			}
		}
	}
	switch from, to := first/pageOffsets, last/pageOffsets; {
	case first > last:
	case to-from < uint64(len(x.pages)):
		for number := from; number <= to; number++ {
			within(x.pages[number])
		}
	default:
		for _, p := range x.pages {
			within(p)
		}
	}
}
