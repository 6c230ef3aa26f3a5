package quorate

import (
	"math"
	"math/rand/v2"
	"slices"

	"github.com/zeebo/xxh3"
)

// instanceList is one state of a service, prepared for picks.
type instanceList struct {
	all []Instance
	// callable are those with a port and a weight.
	callable []Instance
	// preferred are the callable instances in the preferred zone, or else in the region, or else all.
	preferred weighted[Instance]
	options   *Options
}

func newInstanceList(all []Instance, options *Options) *instanceList {
	callable := filtered(all, func(instance Instance) bool {
		return instance.Weight > 0 && len(instance.Endpoints) > 0 &&
			instance.Endpoints[0].Protocol != "no-port" && instance.Endpoints[0].Protocol != "health-check"
	})
	list := &instanceList{all: all, callable: callable, options: options}
	for _, instance := range callable {
		list.preferred.add(instance, list.shareOf(instance))
	}
	return list
}

// share is the claim of an item to picks. Only the items with the lowest distance get any.
type share struct {
	weight   uint64
	distance int
}

func (l *instanceList) shareOf(instance Instance) share {
	distance := 2
	if instance.Zone != "" && instance.Zone == l.options.PreferZone {
		distance = 0
	} else if instance.Region != "" && instance.Region == l.options.PreferRegion {
		distance = 1
	}
	return share{uint64(instance.Weight), distance}
}

func filtered(instances []Instance, keep func(Instance) bool) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(instance Instance) bool { return !keep(instance) })
}

// weighted picks the nearest items in proportion to their weights.
type weighted[T any] struct {
	items []T
	// ends has the sum of the weights up to and including each item.
	ends []uint64
	sum  share
}

func (w *weighted[T]) add(item T, own share) {
	if w.isEmpty() || own.distance < w.sum.distance {
		*w = weighted[T]{sum: share{distance: own.distance}}
	}
	if own.distance == w.sum.distance {
		w.sum.weight += own.weight
		w.items = append(w.items, item)
		w.ends = append(w.ends, w.sum.weight)
	}
}

func (w *weighted[T]) isEmpty() bool {
	return len(w.items) == 0
}

func (w *weighted[T]) pick() T {
	index, _ := slices.BinarySearch(w.ends, 1+rand.Uint64N(w.sum.weight))
	return w.items[index]
}

// pickByHash is weighted rendezvous hashing, bit for bit as in the members: each instance draws from an exponential
// distribution with its weight as the rate, and the lowest value wins.
func pickByHash(instances []Instance, key string) Instance {
	seed := xxh3.HashString(key)
	var best Instance
	lowest := math.Inf(1)
	for _, instance := range instances {
		uniform := float64(xxh3.HashStringSeed(instance.Id, seed)>>12) * 0x1p-52
		weight := float64(instance.Weight)
		// -ln(1 - x) is at least x, which saves most logarithms.
		if uniform > lowest*weight {
			continue
		}
		if value := -ln(1-uniform) / weight; value < lowest {
			best = instance
			lowest = value
		}
	}
	return best
}

// ln is the logarithm of the members, which is the same on all machines. The conversions prevent fused operations.
func ln(number float64) float64 {
	halvings := 0.0
	for number <= math.Sqrt2/2 {
		number *= 2
		halvings++
	}
	ratio := (number - 1) / (number + 1)
	square := ratio * ratio
	sum := 0.0
	for divisor := 19.0; divisor > 0; divisor -= 2 {
		sum = float64(sum*square) + 1/divisor
	}
	return float64(2*ratio*sum) - float64(halvings*math.Ln2)
}
